package bin

import (
	"bytes"
	"fmt"
	"sync"
	"time"
)

// buildOutput collects the output of `go build -v`, which names each package as it is compiled, and
// estimates the rest of the build from it.
type buildOutput struct {
	mu   sync.Mutex
	text bytes.Buffer // guarded by mu
	// sizes are the bytes of source of the packages to compile, by import path.
	sizes map[string]int64
}

// Write implements [io.Writer].
func (o *buildOutput) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(b)
}

// messages is the output without the names of packages.
func (o *buildOutput) messages() (out []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for line := range bytes.Lines(o.text.Bytes()) {
		if _, ok := o.sizes[string(bytes.TrimSpace(line))]; !ok {
			out = append(out, line...)
		}
	}
	return bytes.TrimSpace(out)
}

// state says how far a build is that has run for some time.
func (o *buildOutput) state(took time.Duration) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	var done, all int64
	for line := range bytes.Lines(o.text.Bytes()) {
		done += o.sizes[string(bytes.TrimSpace(line))]
	}
	for _, size := range o.sizes {
		all += size
	}
	switch {
	case done == 0:
		return "still building"
	case done >= all:
		return "linking"
	}
	left := time.Duration(float64(took) * float64(all-done) / float64(done))
	return fmt.Sprintf("%d %% compiled, about %s left at this speed", 100*done/all, max(left.Round(5*time.Second), 5*time.Second))
}
