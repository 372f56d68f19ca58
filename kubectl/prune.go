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
	"time"

	"github.com/cleave-cri/cleave/internal/api/gateway"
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
	return c.runInPod(ctx, w, node, debugSpec{prune: &o, chart: chart, config: config})
}

// OnNode runs one of [gateway.ReadingCommands] with its arguments in a short-lived pod that only reads.
func (c *Cluster) OnNode(ctx context.Context, w io.Writer, node string, args []string) error {
	return c.runInPod(ctx, w, node, debugSpec{command: args})
}

// runInPod shows the output of a pod that runs one command.
func (c *Cluster) runInPod(ctx context.Context, w io.Writer, node string, spec debugSpec) error {
	name, p := "prune", remotePrune{}
	if spec.prune != nil {
		p.confirm = spec.prune.Confirm
	} else {
		name, p.onlyReads = spec.command[0], true
	}
	f, end, err := c.startDebugPod(ctx, node, spec)
	if err != nil {
		return orOnTheNode(err, "cleave "+name)
	}
	defer end()
	advice := c.advice(f.pod)
	p.get, p.input, p.show = f.get, f.input, func(text string) error {
		if !c.JSON {
			text = advice.Text(text)
		}
		_, err := io.WriteString(w, text)
		return err
	}
	p.silent = func(took time.Duration) {
		fmt.Fprintf(c.Debug.Notice, "Working for %s. Ctrl-C stops it.\n", took.Round(time.Second))
	}
	if err := p.follow(ctx); err != nil {
		return fmt.Errorf("node %s: %s", node, advice.Text(err.Error()))
	}
	return nil
}

// remotePrune is the plugin's side of a [gateway.Pruning].
type remotePrune struct {
	get     func(ctx context.Context, path string, query url.Values) ([]byte, error)
	input   chan<- string
	show    func(string) error
	confirm func(context.Context) bool
	// silent, unless nil, is called now and then while there is no output.
	silent func(took time.Duration)
	// onlyReads says that the command is another one than prune.
	onlyReads bool
}

// silentFor is the time between those calls.
const silentFor = 30 * time.Second

// follow shows the output until the prune has ended, and answers its question. When ctx ends it interrupts the prune, and
// still shows what was deleted.
func (p remotePrune) follow(ctx context.Context) error {
	following, giveUp := context.WithCancel(context.WithoutCancel(ctx))
	defer giveUp()
	defer context.AfterFunc(ctx, func() {
		time.AfterFunc(outcomeWithin, giveUp)
		p.input <- gateway.Interrupt
	})()
	began, said := time.Now(), time.Now()
	for shown, answer := 0, ""; ; {
		now, err := p.next(following, shown)
		if err == nil && len(now.Output) > 0 {
			shown, err = shown+len(now.Output), p.show(string(now.Output))
			said = time.Now()
		} else if p.silent != nil && time.Since(said) > silentFor {
			p.silent(time.Since(began))
			said = time.Now()
		}
		switch {
		case err != nil && p.onlyReads:
			return err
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
			said = time.Now()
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
