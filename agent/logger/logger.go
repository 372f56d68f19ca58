// Package logger forwards to internal/daemon/logger, for programs that import it by this path.
package logger

import (
	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/daemon/logger"
)

// New calls [logger.New].
func New(c config.Log) (*zap.Logger, error) { return logger.New(c) }
