package memory

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/statefile"
)

const (
	// PauseFile is the name of the file in the state folder that says whether deletions and
	// evictions are paused. It is separate from the state of decisions, so that damage to that does
	// not end a pause.
	PauseFile = "pause.state"
	// pauseVersion is the version of its content, pauseBytes the size of a slot.
	pauseVersion = 1
	pauseBytes   = 4 << 10
)

// Pause is who has requested a pause.
type Pause struct {
	// Since is when `cleave pause` was called, nil if it is not in effect.
	Since *time.Time `json:"since,omitempty"`
	// Node is the node's mark that requests a pause, as last seen; empty without one.
	Node string `json:"node,omitempty"`
}

// ReadPause reads the file, and creates it if it is missing, so that a later pause needs no space.
// note says why the file can't be read: then it is unknown whether there was a pause. Each call
// opens the file anew, because two processes use it during a handover.
func ReadPause(stateDir string) (p Pause, note string, _ error) {
	f, note, err := statefile.RestoreSlots(filepath.Join(stateDir, PauseFile), pauseBytes, pauseVersion, &p)
	if err != nil {
		return Pause{}, "", fmt.Errorf("read whether it is paused: %w", err)
	}
	return p, note, f.Close()
}

// WritePause replaces its content. Once it returns nil, that survives a power failure.
func WritePause(stateDir string, p Pause) error {
	var old Pause
	f, _, err := statefile.RestoreSlots(filepath.Join(stateDir, PauseFile), pauseBytes, pauseVersion, &old)
	if err != nil {
		return fmt.Errorf("write whether it is paused: %w", err)
	}
	value, err := json.Marshal(p)
	for range 2 { // into both slots: if one is damaged, the other must not have the old state
		if err == nil {
			err = f.Save(value, pauseVersion)
		}
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("write whether it is paused: %w", err)
	}
	return nil
}
