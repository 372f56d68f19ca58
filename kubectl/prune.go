package kubectl

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/gateway"
)

// outcomeWithin is how long the outcome of a prune is still waited for after Ctrl-C, or after the pod's last answer.
const outcomeWithin = 20 * time.Second

// PruneOptions say what a prune may do.
type PruneOptions struct {
	// Flags are some of [gateway.PruneFlags].
	Flags []string
	// Confirm says whether to delete the plan that was just written. Without it the prune is a dry run, in a pod that only reads.
	Confirm func(context.Context) bool
}

// Prune runs `cleave prune` on a node, always in a pod of its own: the chart's gateways only read. That pod makes one plan, and
// deletes nothing else.
func (c *Cluster) Prune(ctx context.Context, w io.Writer, node string, o PruneOptions) error {
	chart, config, err := c.chartOn(ctx, node)
	if err != nil {
		return err
	}
	f, end, err := c.startDebugPod(ctx, node, debugSpec{prune: &o, chart: chart, config: config})
	if errors.Is(err, errNotStarted) {
		return fmt.Errorf("%w. On the node itself `cleave prune` works even then", err)
	}
	if err != nil {
		return err
	}
	defer end()
	advice := strings.NewReplacer("`cleave status` says", "`"+c.command(node)+"` says")
	p := remotePrune{get: f.get, input: f.input, confirm: o.Confirm, show: func(text string) error {
		_, err := advice.WriteString(w, text)
		return err
	}}
	if err := p.follow(ctx); err != nil {
		return fmt.Errorf("node %s: %w", node, err)
	}
	return nil
}

// remotePrune is the plugin's side of a [gateway.Pruning].
type remotePrune struct {
	get     func(ctx context.Context, path string, query url.Values) ([]byte, error)
	input   chan<- string
	show    func(string) error
	confirm func(context.Context) bool
}

// follow shows the output until the prune has ended, and answers its question. When ctx ends it interrupts the prune, and
// still shows what was deleted.
func (p remotePrune) follow(ctx context.Context) error {
	following, giveUp := context.WithCancel(context.WithoutCancel(ctx))
	defer giveUp()
	defer context.AfterFunc(ctx, func() {
		time.AfterFunc(outcomeWithin, giveUp)
		p.input <- gateway.Interrupt
	})()
	for shown, answer := 0, ""; ; {
		now, err := p.next(following, shown)
		if err == nil && len(now.Output) > 0 {
			shown, err = shown+len(now.Output), p.show(string(now.Output))
		}
		switch {
		case err != nil && answer == gateway.AnswerYes:
			return fmt.Errorf("%w; some or all of the plan may have been deleted: run it again for the rest", err)
		case err != nil:
			return fmt.Errorf("%w; nothing was deleted", err)
		case now.Error != "":
			return errors.New(now.Error)
		case now.Ended:
			return nil
		case now.Asks && answer == "":
			if answer = gateway.AnswerNo; p.confirm != nil && p.confirm(ctx) && ctx.Err() == nil {
				answer = gateway.AnswerYes
			}
			p.input <- answer
		}
	}
}

// next asks for the progress after a pause, and again if that fails: one lost connection should not end a prune.
func (p remotePrune) next(ctx context.Context, shown int) (now gateway.PruneProgress, err error) {
	ctx, cancel := context.WithTimeout(ctx, outcomeWithin)
	defer cancel()
	for {
		select {
		case <-ctx.Done():
			return now, cmp.Or(err, ctx.Err())
		case <-time.After(pollEvery):
		}
		var body []byte
		if body, err = p.get(ctx, gateway.PrunePath, url.Values{"from": {strconv.Itoa(shown)}}); err == nil {
			err = json.Unmarshal(body, &now)
			return now, err
		}
	}
}
