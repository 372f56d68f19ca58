package crio

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/moby/sys/atomicwriter"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

const (
	// VerdictsFile is the file in the state folder that has the kubelets whose summary stayed wrong
	// about two disks.
	VerdictsFile    = "wrong-kubelets.json"
	verdictsVersion = 1
	// verdictsLimit bounds the use of the file: its disk may hang, and a kubelet may be waiting.
	verdictsLimit = 2 * time.Second
)

// verdicts is the path of a [VerdictsFile]. The file is read for each use: two processes share it during
// a handover, and an operator may delete it.
type verdicts string

func verdictsIn(stateDir string) verdicts { return verdicts(filepath.Join(stateDir, VerdictsFile)) }

type verdictsRecord struct {
	Version int `json:"version"`
	// Kubelets has what was wrong, by [Kubelet.program].
	Kubelets map[string]string `json:"kubelets"`
}

// program identifies a running kubelet's program over restarts: by its version, or else by its size, so
// that a verdict does not hold for every kubelet whose version is unknown.
func (k Kubelet) program() string {
	if k.Version != "" {
		return k.Version
	}
	info, err := os.Stat(fmt.Sprintf("/proc/%d/exe", k.PID))
	if err != nil {
		return "unknown version"
	}
	return fmt.Sprintf("unknown version, %d bytes", info.Size())
}

// read returns no verdicts with an error.
func (v verdicts) read() (map[string]string, error) {
	text, err := os.ReadFile(string(v))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var r verdictsRecord
	if err := json.Unmarshal(text, &r); err != nil {
		return nil, fmt.Errorf("read %s: %w", v, err)
	}
	if r.Version != verdictsVersion {
		return nil, fmt.Errorf("read %s: it has version %d, but this version of cleave reads %d", v, r.Version, verdictsVersion)
	}
	return r.Kubelets, nil
}

// against says why a kubelet gets no split; empty if there is no verdict against it.
func (v verdicts) against(ctx context.Context, k Kubelet) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, verdictsLimit)
	defer cancel()
	return wait.Call(ctx, func() (string, error) {
		all, err := v.read()
		wrong := all[k.program()]
		if wrong == "" {
			return "", err
		}
		return fmt.Sprintf("with two disks, the summary of this kubelet version stayed wrong (%s)", wrong), nil
	})
}

// remedy is that for a verdict, apart from another mode.
func (v verdicts) remedy() string {
	return fmt.Sprintf("use another version, or delete %s and restart the kubelet to try again", v)
}

// set records what is wrong with a kubelet's summary, or that nothing is. A file that can't be read is
// replaced by the next verdict.
func (v verdicts) set(ctx context.Context, k Kubelet, wrong string) error {
	return wait.Within(ctx, verdictsLimit, func() error {
		all, err := v.read()
		if err != nil || all == nil {
			all = map[string]string{}
		}
		program := k.program()
		if all[program] == wrong {
			return nil
		}
		if all[program] = wrong; wrong == "" {
			delete(all, program)
		}
		text, err := json.MarshalIndent(verdictsRecord{Version: verdictsVersion, Kubelets: all}, "", "  ")
		if err != nil {
			return err
		}
		return atomicwriter.WriteFile(string(v), append(text, '\n'), 0o600)
	})
}

// Verdict says why a running kubelet's version gets no split because of its summary; wrong is empty if
// that is not so.
func Verdict(ctx context.Context, stateDir string, s kubelet.Settings) (wrong, remedy string) {
	v := verdictsIn(stateDir)
	wrong, _ = v.against(ctx, kubeletOf(s)) //nolint:errcheck // a file that can't be read has no verdict for the daemon either, which logs that
	return wrong, v.remedy()
}
