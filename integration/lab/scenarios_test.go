package lab

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/lab/need"
)

// allEnv makes the test play all scenarios: all of them on ext4, some on xfs and btrfs.
const allEnv = "CLEAVE_LAB"

const folder = "../../docs/lab"

// few are the scenarios that `make test-long` plays, in addition to the one of TestDocumentedCommands:
// one with a process that holds a deleted file open, and one with a disk filled from outside of
// pods.
func few() []string { return []string{"deleted-open", "disk-full"} }

// onXFS are the scenarios that are also played on xfs: each layout, and each kind of fault.
func onXFS() []string {
	return []string{
		"dead-containers", "demo", "disk-full", "greedy-separate", "greedy-single", "greedy-split", "host-process", "images-first", "keep", "one-image", "pull-room", "root-unmounted", "snapshotter-killed",
	}
}

// onBtrfs are the scenarios that are also played on btrfs, which frees deleted space with its next
// commit.
func onBtrfs() []string { return []string{"one-image"} }

// withKubelet are the scenarios that are played with a real kubelet and API server: those of layout
// split in mode crio, and some others. Not rotation, where the disk falls below the kubelet's own
// threshold, and not root-unmounted, where a kubelet measures the machine's disk, whatever cleave
// reports, and evicts if that is short.
func withKubelet() []played {
	crio := []string{"--mode", "crio"}
	return []played{
		{"demo", crio},
		{"disk-full", crio},
		{"greedy-split", crio},
		{"host-process", crio},
		{"kubelet-evicts", crio},
		{"kubelet-evicts", append(crio[:2:2], "--profile", "kubelet")},
		{"snapshotter-killed", crio},
		{"greedy-single", nil},
		{"volumes", crio},
	}
}

// played is a scenario with its options.
type played struct {
	name string
	args []string
}

// TestScenarios plays shipped scenarios on real nodes. Each has the expected outcome, the same as
// in the simulator, and leaves nothing behind.
func TestScenarios(t *testing.T) {
	t.Parallel()
	need.Long(t)
	files, err := filepath.Glob(folder + "/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("%d scenarios, %v", len(files), err)
	}
	for _, played := range withKubelet() {
		if !slices.ContainsFunc(files, func(file string) bool { return filepath.Base(file) == played.name+".yaml" }) {
			t.Errorf("there is no scenario %s to be played with a kubelet", played.name)
		}
	}
	all := os.Getenv(allEnv) == "all"
	for _, played := range withKubelet() {
		if !all {
			continue // integration/crio runs kubelets at the same time
		}
		t.Run(strings.Join(append([]string{played.name, "with a kubelet"}, played.args...), " "), func(t *testing.T) {
			t.Parallel()
			l := newLab(t)
			l.addKubelet(t)
			l.play(t, append([]string{"--kubelet", filepath.Join(folder, played.name+".yaml")}, played.args...)...)
			if left := l.left(); len(left) > 0 {
				t.Errorf("left: %s", left)
			}
		})
	}
	for _, fs := range []string{"ext4", "xfs", "btrfs"} {
		for _, file := range files {
			name := strings.TrimSuffix(filepath.Base(file), ".yaml")
			if !all && (fs != "ext4" || !slices.Contains(few(), name)) || fs == "xfs" && !slices.Contains(onXFS(), name) ||
				fs == "btrfs" && !slices.Contains(onBtrfs(), name) || fs == "ext4" && slices.Contains(replayed(), name) {
				continue
			}
			t.Run(name+" on "+fs, func(t *testing.T) {
				t.Parallel()
				l := newLab(t)
				l.play(t, "--fs", fs, file)
				if left := l.left(); len(left) > 0 {
					t.Errorf("left: %s", left)
				}
			})
		}
	}
}

// play runs a scenario, which has to end as it expects and as in the simulator.
func (l *lab) play(t *testing.T, args ...string) {
	t.Helper()
	out, code := l.run(t, append([]string{"run", "--against-sim"}, args...)...)
	if code != 0 || !strings.Contains(out, "as expected, and as in the simulator") {
		t.Errorf("exit code %d:\n%s", code, out)
	}
}
