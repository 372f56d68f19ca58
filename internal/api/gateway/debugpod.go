package gateway

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"
)

// What `kubectl cleave` and its short-lived pod agree on.
const (
	// DebugCommand is the subcommand of cleave that the pod runs, DebugHost where it has the node's root.
	DebugCommand, DebugHost = "debug-pod", "/host"
	// HeartbeatPrefix begins a heartbeat, which is a line of the pod's standard input; the token follows.
	HeartbeatPrefix = "token "
	// Silence is how long the pod waits for the next such line.
	Silence = time.Minute
	// AnswerWithin is how long the pod works on a request without [SearchParameter] before it answers with what it knows.
	AnswerWithin = 50 * time.Second
	// EndPath has the pod stop measuring, and answers once it has freed the kernel's caches.
	EndPath = "/end"
	// DebugMemory is the pod's request and limit in bytes: for the program, Go's heap and the kernel's caches.
	DebugMemory = 192 << 20
)

// ReadingCommands are the subcommands of cleave that the pod runs if they follow [DebugCommand]. It then reports as for a prune.
func ReadingCommands() []string {
	return []string{"du", "images", "orphans", "doctor", "plan", "timeline"}
}

// ListenInPod opens the pod's port, which is on the node's loopback.
func ListenInPod(ctx context.Context, port int) (net.Listener, error) {
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		return nil, fmt.Errorf("%w; run the command again, which takes another port", err)
	}
	return l, nil
}

// Attached waits for the first heartbeat, and returns its token. The context ends when the heartbeats do. hear gets
// the other lines.
func Attached(ctx context.Context, stdin io.Reader, hear func(line string)) (_ context.Context, token string, _ error) {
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
			} else if !ok {
				hear(lines.Text())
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
