package registry

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/distribution/reference"
)

// roundTimeout bounds the questions of one call, which go on in the background.
const roundTimeout = 30 * time.Second

// doubtFor is how long an answer that speaks against an image stands, unless another one comes.
const doubtFor = 24 * time.Hour

// Checker asks registries whether they have images, and remembers the answers. It is safe for concurrent use.
type Checker struct {
	// Access returns the folders with containerd's hosts.toml files, if it has any, and its environment.
	Access func(context.Context) (folders, environ []string, _ error)
	// Patience is how long after a question its answer is waited for. A later call gets a later answer. MaxAge is when
	// the question is asked again.
	Patience, MaxAge time.Duration

	mu        sync.Mutex
	questions map[Name]*question // guarded by mu
}

type question struct {
	asked time.Time
	// done is closed when its round has ended.
	done   chan struct{}
	answer Answer // guarded by Checker.mu
}

// Check returns the answer for each name.
func (c *Checker) Check(ctx context.Context, names []Name) map[Name]Answer {
	questions := c.begin(ctx, names)
	for _, q := range questions {
		select {
		case <-q.done:
		case <-ctx.Done():
		case <-time.After(time.Until(q.asked.Add(c.Patience))):
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	answers := map[Name]Answer{}
	for name, q := range questions {
		answers[name] = q.answer
	}
	return answers
}

// begin returns the questions for some names, and starts a round for those that are new.
func (c *Checker) begin(ctx context.Context, names []Name) map[Name]*question {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.questions == nil {
		c.questions = map[Name]*question{}
	}
	now, done := time.Now(), make(chan struct{})
	maps.DeleteFunc(c.questions, func(_ Name, q *question) bool { return now.Sub(q.asked) > max(c.MaxAge, doubtFor) })
	all, fresh := map[Name]*question{}, map[Name]*question{}
	for _, name := range names {
		if last := cmp.Or(c.questions[name], &question{}); now.Sub(last.asked) > c.MaxAge {
			fresh[name] = &question{asked: now, done: done, answer: min(last.answer, Unknown)}
			c.questions[name] = fresh[name]
		}
		all[name] = c.questions[name]
	}
	if len(fresh) > 0 {
		go func() { // ends within roundTimeout
			defer close(done)
			defer survive()
			c.round(quiet(context.WithoutCancel(ctx)), fresh)
		}()
	}
	return all
}

// round asks all registries side by side, so that a dead one delays no other.
func (c *Checker) round(ctx context.Context, questions map[Name]*question) {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	answered := func(name Name, a Answer) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if a != Unknown {
			questions[name].answer = a
		}
	}
	folders, environ, err := c.Access(ctx)
	byRegistry := map[string]map[Name]reference.Named{}
	for name := range questions {
		switch parsed, invalid := reference.ParseDockerRef(name.Name); {
		case errors.Is(err, ErrNoMirrors):
			answered(name, NotAsked)
		case err != nil:
			answered(name, Unreadable)
		case invalid != nil:
		case byRegistry[reference.Domain(parsed)] == nil:
			byRegistry[reference.Domain(parsed)] = map[Name]reference.Named{name: parsed}
		default:
			byRegistry[reference.Domain(parsed)][name] = parsed
		}
	}
	var registries sync.WaitGroup
	defer registries.Wait()
	for domain, names := range byRegistry {
		if hosts, err := hostsOf(ctx, folders, environ, nil)(domain); err == nil {
			registries.Go(func() { askAll(ctx, hosts, names, answered) })
			continue
		}
		for name := range names {
			answered(name, Unreadable)
		}
	}
}
