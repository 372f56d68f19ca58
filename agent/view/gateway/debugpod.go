package gateway

import (
	"bufio"
	"context"
	"errors"
	"io"
	"strings"
	"time"
)

// What `kubectl cleave` and its short-lived pod agree on.
const (
	// DebugCommand is the subcommand of cleave that the pod runs, DebugHost where it has the node's root.
	DebugCommand, DebugHost = "debug-pod", "/host"
	// HeartbeatPrefix begins each line of the pod's standard input; the token follows.
	HeartbeatPrefix = "token "
	// Silence is how long the pod waits for the next such line.
	Silence = time.Minute
	// AnswerWithin is how long the pod works on a request before it answers with what it knows.
	AnswerWithin = 50 * time.Second
)

// Attached waits for the first heartbeat, and returns its token. The context ends when the heartbeats do.
func Attached(ctx context.Context, stdin io.Reader) (_ context.Context, token string, _ error) {
	ctx, end := context.WithCancel(ctx)
	silence, tokens := time.AfterFunc(Silence, end), make(chan string, 1)
	go func() { // ends with the process at the latest
		defer end()
		for lines := bufio.NewScanner(stdin); lines.Scan(); {
			// The first line may have lost its beginning to the program that read stdin before.
			if token, ok := strings.CutPrefix(lines.Text(), HeartbeatPrefix); ok && token != "" && silence.Reset(Silence) {
				select {
				case tokens <- token:
				default:
				}
			}
		}
	}()
	select {
	case token = <-tokens:
		return ctx, token, nil
	case <-ctx.Done():
		return nil, "", errors.New("`kubectl cleave` is not attached to this pod")
	}
}
