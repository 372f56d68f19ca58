package rollout

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/cleave-cri/cleave/internal/api/gateway"
	nodeinstall "github.com/cleave-cri/cleave/internal/install"
)

// The states of an attempt. The last three leave cleave on the node as it was. None of them is a fault of the release, so
// none stops the roll-out.
const (
	running = "running"
	done    = "done"
	failed  = "failed"
	// blocked: something is in the way, and the node tries again.
	blocked = "blocked"
	// unfit: the node can't have the proxy.
	unfit = "unfit"
	// unmanaged: it has a cleave that is not the chart's.
	unmanaged = "unmanaged"
)

// unchanged is an error with one of those three states.
type unchanged struct {
	state string
	error
}

func (u unchanged) Unwrap() error { return u.error }

// block gives an error the state blocked, unless it is nil.
func block(err error) error {
	if err == nil {
		return nil
	}
	return unchanged{blocked, err}
}

// attempt is the last change of the node.
type attempt struct {
	Version int `json:"version"`
	// Of identifies the program, configuration and spec. It ends with mendMark if the node has had them before.
	Of    string `json:"of"`
	State string `json:"state"`
	// Began says that the change has started on the node.
	Began bool `json:"began,omitempty"`
	// Outcome is a sentence about the end.
	Outcome string `json:"outcome,omitempty"`
	// Reported says that the node's lease has the outcome.
	Reported bool `json:"reported,omitempty"`
}

const mendMark = " again"

func (a attempt) mends() bool { return strings.HasSuffix(a.Of, mendMark) }

func (a *attempt) end(outcome string, err error) {
	if a.State, a.Outcome = done, outcome; err != nil {
		u, _ := errors.AsType[unchanged](err)
		a.State, a.Outcome = cmp.Or(u.state, failed), err.Error()
	}
}

// state is the node's after an attempt that has ended.
func (a attempt) state() gateway.Rollout {
	if a.mends() && a.State != done {
		return gateway.Rollout{State: gateway.Undone, Message: a.Outcome}
	}
	if a.State == unfit {
		return gateway.Rollout{State: gateway.Unfit, Message: a.Outcome + "\n" + nodeinstall.AsPod}
	}
	if s, ok := map[string]gateway.State{done: gateway.Done, blocked: gateway.Blocked, unmanaged: gateway.Unmanaged}[a.State]; ok {
		return gateway.Rollout{State: s, Message: a.Outcome}
	}
	return gateway.Rollout{State: gateway.Failed, Message: a.Outcome + "\nThis node does not try the same version again, unless you change rollout.attempt. `journalctl -u " + unit + "` there has each step"}
}

func readAttempt(dir string) (a attempt, _ error) {
	path := filepath.Join(dir, attemptFile)
	err := readJSON(path, &a)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return attempt{}, nil
	case err != nil:
		return a, fmt.Errorf("%w; look at the node, then delete that file", err)
	case a.Version != format:
		return a, fmt.Errorf("%s has version %d, and this cleave reads %d: use a newer image", path, a.Version, format)
	}
	return a, nil
}

func (a attempt) write(dir string) error {
	a.Version = format
	text, err := json.Marshal(a)
	if err != nil {
		return err
	}
	return writeFile(filepath.Join(dir, attemptFile), text, 0o600)
}
