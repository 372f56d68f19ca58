// Package logger makes the log of a serving process: it never blocks, since a log that is not read
// must not hold up calls.
package logger

import (
	"fmt"
	"os"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/cleave-cri/cleave/config"
)

// New returns a logger that writes to standard error as configured. It never blocks; lines that are
// not read in time are dropped and counted. Sync it before the process ends.
func New(c config.Log) (*zap.Logger, error) {
	level, err := zapcore.ParseLevel(c.Level)
	if err != nil {
		return nil, fmt.Errorf("set up the log: %w", err)
	}
	encoder := encoderOf(c.Format)
	return zap.New(zapcore.NewCore(encoder, newQueue(os.Stderr, droppedLine(encoder)), level), zap.AddCaller()), nil
}

func encoderOf(format string) zapcore.Encoder {
	encoding := zap.NewProductionEncoderConfig()
	encoding.EncodeTime = zapcore.RFC3339NanoTimeEncoder
	if format == "console" {
		encoding.EncodeLevel = zapcore.CapitalLevelEncoder
		return zapcore.NewConsoleEncoder(encoding)
	}
	return zapcore.NewJSONEncoder(encoding)
}

// droppedLine makes the line that says how many lines were dropped.
func droppedLine(encoder zapcore.Encoder) func(int64) []byte {
	return func(n int64) []byte {
		entry := zapcore.Entry{Level: zapcore.WarnLevel, Time: time.Now(), Message: "dropped log lines because they were not read in time"}
		line, err := encoder.EncodeEntry(entry, []zapcore.Field{zap.Int64("lines", n)})
		if err != nil {
			return nil // can't happen for a number, and there is no other place to report it
		}
		defer line.Free()
		return append([]byte(nil), line.Bytes()...)
	}
}
