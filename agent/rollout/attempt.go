package rollout

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/cleave-cri/cleave/agent/view/gateway"
)

// The states of an attempt.
const (
	running = "running"
	done    = "done"
	failed  = "failed"
)

// The reasons for leaving a node unchanged. None is a fault of the release, so none stops the roll-out.
const (
	// blocked: something is in the way, and the node tries again.
	blocked = "blocked"
	// unfit: its operating system can't have cleave.
	unfit = "unfit"
	// foreign: it has a cleave that is not the chart's.
	foreign = "foreign"
)

// unchanged is an error with one of these reasons.
type unchanged struct {
	reason string
	error
}

func (u unchanged) Unwrap() error { return u.error }

// block gives an error the reason blocked, unless it is nil.
func block(err error) error {
	if err == nil {
		return nil
	}
	return unchanged{blocked, err}
}

// attempt is the last change of the node.
type attempt struct {
	Version int `json:"version"`
	// Of identifies the program, configuration and wish.
	Of    string `json:"of"`
	State string `json:"state"`
	// Began says that the change has started on the node.
	Began bool `json:"began,omitempty"`
	// Mends says that the node has had this version before.
	Mends bool `json:"mends,omitempty"`
	// Outcome is a sentence about the end; Unchanged is the reason if the node was left as it was.
	Outcome   string `json:"outcome,omitempty"`
	Unchanged string `json:"unchanged,omitempty"`
	// Reported says that the node's lease has the outcome.
	Reported bool `json:"reported,omitempty"`
}

func (a *attempt) end(outcome string, err error) {
	if a.State, a.Outcome = done, outcome; err == nil {
		return
	}
	u, _ := errors.AsType[unchanged](err)
	if a.Outcome, a.Unchanged = err.Error(), u.reason; u.reason != foreign {
		a.State = failed
	}
}

// state is the node's after an attempt that has ended.
func (a attempt) state() gateway.Rollout {
	switch {
	case a.State != failed:
		return gateway.Rollout{State: gateway.Done, Message: a.Outcome}
	case a.Mends:
		return gateway.Rollout{State: gateway.Undone, Message: a.Outcome}
	case a.Unchanged == unfit:
		return gateway.Rollout{State: gateway.Unfit, Message: a.Outcome}
	case a.Unchanged == blocked:
		return gateway.Rollout{State: gateway.Blocked, Message: a.Outcome}
	}
	return gateway.Rollout{State: gateway.Failed, Message: a.Outcome + "\nThis node does not try the same version again. `journalctl -u " + unit + "` there has each step"}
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
