package gateway

import (
	"context"
	"crypto/subtle"
	"encoding/json"
	"net/http"
	"strconv"
	"sync"

	"github.com/spf13/pflag"
)

// What `kubectl cleave prune` and its pod agree on. The pod's port only reports. Whether it deletes is decided on its standard
// input, which no other process of the node reaches.
const (
	// PruneCommand is the subcommand of cleave that the pod runs.
	PruneCommand = "debug-prune"
	// PrunePath answers with a [PruneProgress] in JSON. Its parameter from is how many bytes of output to leave out.
	PrunePath = "/prune"
	// AnswerYes and AnswerNo are the lines that answer a plan, and Interrupt is that for Ctrl-C.
	AnswerYes, AnswerNo, Interrupt = "yes", "no", "interrupt"
)

// PruneFlags are those of `cleave prune` that the plugin passes on as they are. The pod checks their values.
func PruneFlags() *pflag.FlagSet {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.BoolP("verbose", "v", false, "name every item")
	flags.StringArray("include", nil, "also delete these `kinds`, as the plan names them")
	flags.String("free", "", "delete only until each disk has this `target` available, such as 20% or 10Gi")
	flags.String("disk", "", "delete only for the disk with this `path` or device on the node")
	flags.String("older-than", "", "keep images pulled, containers run and files written within this `age`, such as 12h or 7d")
	flags.StringP("output", "o", "text", "text, json or yaml")
	flags.String("config", "", "cleave's configuration `file` on the node, if it is not the usual one")
	flags.String("control", "", "the `socket` for cleave's own commands on the node")
	flags.String("runtime-endpoint", "", "the container runtime's CRI `socket` on the node")
	return flags
}

// PruneProgress is how far a prune has come.
type PruneProgress struct {
	Output []byte `json:"output"`
	// Asks says that the output has the whole plan, and that the pod waits for an answer.
	Asks  bool   `json:"asks"`
	Ended bool   `json:"ended"`
	Error string `json:"error,omitempty"`
}

// Pruning is the pod's side of one prune, or of one of the [ReadingCommands]. It takes the command's output, and is safe for concurrent use.
type Pruning struct {
	interrupted chan struct{}
	interrupt   func()
	answer      chan bool

	mu       sync.Mutex
	progress PruneProgress // guarded by mu
}

// NewPruning returns one that has not begun.
func NewPruning() *Pruning {
	p := &Pruning{interrupted: make(chan struct{}), answer: make(chan bool, 1)}
	p.interrupt = sync.OnceFunc(func() { close(p.interrupted) })
	return p
}

// Run runs the command with a context that ends at [Interrupt], and notes how it has ended.
func (p *Pruning) Run(ctx context.Context, command func(context.Context) error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // ends with ctx
		select {
		case <-p.interrupted:
			cancel()
		case <-ctx.Done():
		}
	}()
	err := command(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.progress.Asks, p.progress.Ended = false, true; err != nil {
		p.progress.Error = err.Error()
	}
}

// Write implements [io.Writer].
func (p *Pruning) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.progress.Output = append(p.progress.Output, b...)
	return len(b), nil
}

// Ask waits for the plugin's answer to the output so far. It may be called once.
func (p *Pruning) Ask(ctx context.Context) bool {
	p.mu.Lock()
	p.progress.Asks = true
	p.mu.Unlock()
	select {
	case yes := <-p.answer:
		return yes
	case <-ctx.Done():
		return false
	}
}

// Hear takes a line of standard input. An answer counts only after the question.
func (p *Pruning) Hear(line string) {
	if line == Interrupt {
		p.interrupt()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.progress.Asks && (line == AnswerYes || line == AnswerNo) {
		p.progress.Asks = false
		p.answer <- line == AnswerYes
	}
}

// Handler reports the progress to requests that have a token.
func (p *Pruning) Handler(token string) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+ReadyPath, func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET "+PrunePath, func(w http.ResponseWriter, r *http.Request) {
		from, _ := strconv.Atoi(r.URL.Query().Get("from")) //nolint:errcheck // 0 is the default
		p.mu.Lock()
		now := p.progress
		p.mu.Unlock()
		now.Output = now.Output[min(max(from, 0), len(now.Output)):]
		_ = json.NewEncoder(w).Encode(now) //nolint:errcheck // the plugin asks again
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if subtle.ConstantTimeCompare([]byte(r.URL.Query().Get("token")), []byte(token)) != 1 {
			http.Error(w, "the token is missing or wrong", http.StatusForbidden)
			return
		}
		mux.ServeHTTP(w, r)
	})
}
