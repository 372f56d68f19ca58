package kubectl

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

const (
	// DefaultLimit is how long a node may work on an answer. A cold walk of 20 million files takes up to 20 minutes.
	DefaultLimit = time.Hour
	// stopWithin is how long a node may take to stop, and to answer with what it has.
	stopWithin = 5 * time.Second
	// retries is how often in a row a question that has shown progress is asked again, after a pause, if it gets no answer.
	retries, retryAfter = 5, 2 * time.Second
)

// asker sends a request to a node.
type asker func(ctx context.Context, path string, query url.Values) (reply, error)

// follow asks for a report, and shows the progress until it is complete. When ctx ends or the limit is reached, it returns
// what the node has by then. early, unless nil, gets the first part of the answer. With an error the reply has the last
// part, if there was one.
func (c *Cluster) follow(ctx context.Context, ask asker, path string, query url.Values, limit time.Duration, early func([]byte)) (last reply, err error) {
	query.Set(gateway.SearchParameter, rand.Text())
	within := func(ctx context.Context, limit time.Duration) (reply, error) {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return ask(ctx, path, query)
	}
	began := time.Now()
	working, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for failures := 0; working.Err() == nil; {
		var now reply
		switch now, err = within(working, callLimit); {
		case err == nil && now.status != http.StatusAccepted:
			return now, nil
		case err == nil:
			if early != nil && len(last.body) == 0 && len(now.body) > 0 {
				early(now.body)
			}
			if len(now.body) == 0 {
				now.body = last.body
			}
			last, failures = now, 0
			c.showProgress(time.Since(began), now.counted)
		case working.Err() != nil:
		case now.status != 0 || last.status == 0 || failures == retries:
			return last, err
		default:
			failures++
			wait.For(working, retryAfter, nil)
		}
	}
	if ctx.Err() == nil {
		fmt.Fprintf(c.Debug.Notice, "Stopping after %s.\n", limit)
	}
	query.Set(gateway.StopParameter, "1")
	now, err := within(context.WithoutCancel(ctx), stopWithin)
	if err != nil || now.status == http.StatusAccepted {
		return last, cmp.Or(err, working.Err())
	}
	return now, nil
}

func (c *Cluster) showProgress(took time.Duration, counted string) {
	files := ""
	if counted != "0" {
		files = ": " + counted + " files so far"
	}
	fmt.Fprintf(c.Debug.Notice, "Measuring for %s%s. Ctrl-C prints what is known.\n", took.Round(time.Second), files)
}
