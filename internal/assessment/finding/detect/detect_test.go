package detect_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/assessment/podstart"
)

var now = time.Date(2027, 1, 5, 12, 0, 0, 0, time.UTC)

// healthy is a node with one disk that has room.
func healthy() detect.Facts {
	return detect.Facts{
		Now: now, KubeletFound: true,
		Disks:       assessment.Disks{{Device: "8:1", State: assessment.OK, Available: 50 << 30, Capacity: 100 << 30, Line: 10 << 30, Watched: true, Marks: []assessment.Mark{{Least: 10 << 30}}}},
		Filesystems: []detect.Filesystem{{Device: "8:1", Name: "/dev/sda1", Essential: true, Minimum: assessment.DefaultLines()}},
		Health: detect.Health{At: now, Node: "n1", Runtime: detect.Runtime{
			Name: "containerd", Root: "/var/lib/containerd", Service: detect.Service{Unit: "containerd"},
		}},
	}
}

// A change makes a healthy node differ in one fact.
type change func(*detect.Facts)

func disk(set func(*detect.DiskFault)) change {
	return func(f *detect.Facts) {
		d := detect.DiskFault{Device: "8:1", Source: "/dev/sda1", Type: "ext4", Mountpoint: "/", Essential: true}
		set(&d)
		f.Health.Disks = append(f.Health.Disks, d)
	}
}

func podFails(message string) change {
	return func(f *detect.Facts) {
		f.Health.Waiting = append(f.Health.Waiting, podstart.Wait{Pod: "shop/web", Image: "web:1", Since: now.Add(-10 * time.Minute), Error: message})
	}
}

// stalls adds a pod that needs nothing but the node, and has had no sandbox and no error for a minute.
func stalls(f *detect.Facts) {
	f.Health.Waiting = []podstart.Wait{{Pod: "shop/web", Since: now.Add(-time.Minute), NoSandbox: true, LocalVolumes: true}}
}

func callHasFailed(f *detect.Facts) {
	f.FailedCall = &detect.Event{At: now.Add(-time.Minute), Text: "no space left on device"}
}

func available(bytes uint64) change {
	return func(f *detect.Facts) {
		f.Disks[0].Available = bytes
		f.Disks[0].State = assessment.Short
	}
}

var (
	readOnly    = disk(func(d *detect.DiskFault) { d.ReadOnly, d.AfterError, d.Errors, d.LastError = true, true, 1, now })
	runtimeDown = func(f *detect.Facts) { f.Health.Runtime.Down = "is not running" }
	kubeletDown = func(f *detect.Facts) { f.Health.Kubelet = detect.Service{Unit: "kubelet", Down: "is not running"} }
	othersStart = func(f *detect.Facts) { f.Health.LastStart = now }
	beneath     = func(f *detect.Facts) {
		f.Health.Runtime.Beneath = &detect.Beneath{Mountpoint: "/var/lib/containerd", Parent: "/"}
	}
	notMounted = func(f *detect.Facts) { f.Health.NotMounted = []string{"/var/lib/containerd"} }
	lost       = func(f *detect.Facts) {
		f.Health.Runtime.Lost = []detect.LostContainer{{ID: "abc", Name: "shop/web/main"}}
	}
	noSandbox = podFails(`failed to get sandbox image "pause": failed to pull image: dial tcp: connection refused`)
)

func TestAll(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		changes []change
		// want has kind and severity of each finding, and "broken" if it may cost the node.
		want []string
		// fix is a part of the first step; empty if that does not matter.
		fix string
	}{
		{name: "a healthy node"},
		{"a read-only disk hides all that follows from it", []change{readOnly, runtimeDown, kubeletDown, podFails("mkdir /x: read-only file system")},
			[]string{"read-only critical broken"}, "kubectl cordon n1"},
		{"a read-only volume does not cost the node, and hides no fault of the node", []change{runtimeDown, disk(func(d *detect.DiskFault) {
			d.Device, d.Mountpoint, d.Essential, d.ReadOnly, d.AfterError = "8:16", "/mnt/db", false, true, true
		})}, []string{"runtime-down critical", "read-only error"}, ""},
		{"a disk that was remounted", []change{disk(func(d *detect.DiskFault) { d.ReadOnly = true })}, []string{"read-only critical broken"}, "dmesg"},
		{"a disk without its device", []change{disk(func(d *detect.DiskFault) { d.Gone, d.IOError = true, "input/output error" })}, []string{"device-gone critical broken"}, ""},
		{"a disk that has shut down", []change{runtimeDown, disk(func(d *detect.DiskFault) { d.IOError = "input/output error" })}, []string{"io-errors critical broken"}, ""},
		{"new errors", []change{disk(func(d *detect.DiskFault) { d.Errors, d.LastError = 2, now.Add(-time.Hour) })}, []string{"filesystem-errors error"}, ""},
		{"old errors", []change{disk(func(d *detect.DiskFault) { d.Errors, d.LastError = 2, now.AddDate(0, -1, 0) })}, []string{"filesystem-errors warning"}, ""},
		{"a disk that has just fallen silent", []change{disk(func(d *detect.DiskFault) { d.SilentSince = now.Add(-119 * time.Second) })}, []string{"stuck critical"}, ""},
		{"a disk that stays silent", []change{disk(func(d *detect.DiskFault) { d.SilentSince = now.Add(-2 * time.Minute) })}, []string{"stuck critical broken"}, ""},
		{"a disk that is slow to give its figures", []change{func(f *detect.Facts) { f.Filesystems[0].Stuck = true }}, []string{"stuck error"}, ""},
		{"a frozen disk", []change{func(f *detect.Facts) {
			f.Health.Freeze = &detect.Freeze{Process: "containerd", Suspects: []detect.Mount{{Source: "/dev/sda1", Mountpoint: "/"}}}
		}},
			[]string{"frozen critical"}, "fsfreeze --unfreeze /"},
		{"a full disk is not broken", []change{available(0)}, []string{"short error"}, ""},
		{"containerd is not restarted on a full disk", []change{available(0), runtimeDown}, []string{"runtime-down critical", "short error"}, "once the disk has room"},
		{"a stopped kubelet is continued, also on a full disk", []change{available(0), kubeletDown, func(f *detect.Facts) { f.Health.Kubelet.StoppedPID = 42 }},
			[]string{"kubelet-down critical", "short error"}, "kill -CONT 42"},
		{"so is a stopped containerd", []change{available(0), runtimeDown, func(f *detect.Facts) { f.Health.Runtime.StoppedPID = 43 }},
			[]string{"runtime-down critical", "short error"}, "kill -CONT 43"},
		{"containerd is down", []change{runtimeDown, kubeletDown}, []string{"runtime-down critical"}, "systemctl restart containerd"},
		{"a machine without a runtime", []change{runtimeDown, func(f *detect.Facts) { f.NoRuntime = true }}, nil, ""},
		{"the kubelet is down", []change{kubeletDown}, []string{"kubelet-down critical"}, "systemctl restart kubelet"},
		{"the snapshotter is down", []change{podFails("failed to create snapshot: connection refused"), func(f *detect.Facts) { f.Health.Runtime.SilentSnapshotter = "soci" }},
			[]string{"snapshotter-down critical"}, ""},
		{"a damaged database", []change{runtimeDown, func(f *detect.Facts) { f.Health.Runtime.Damage = &detect.Damage{Path: "/var/lib/containerd/meta.db"} }},
			[]string{"database-damaged critical broken"}, "mv /var/lib/containerd/io.containerd.* /var/lib/containerd/damaged-20270105-1200"},
		{"a damaged database among mounts", []change{func(f *detect.Facts) {
			f.InstallStopped = "a database is damaged"
			f.Health.Runtime.Damage = &detect.Damage{Path: "/a/meta.db"}
			f.Health.Runtime.Records = []string{"/a/meta.db", "/b/snapshots"}
		}}, []string{"database-damaged critical broken"}, "for f in /a/meta.db /b/snapshots; do mv"},
		{"a disk of fstab is missing, and pods run", []change{notMounted}, []string{"not-mounted warning"}, "reboot"},
		{"a disk of fstab is missing, and containerd is down", []change{notMounted, runtimeDown}, []string{"not-mounted critical"}, "restart kubelet containerd"},
		{"the sandbox image is beneath a mount", []change{noSandbox, beneath}, []string{"mounted-over critical"}, "cp -a"},
		{"a store with running containers is not replaced", []change{noSandbox, beneath, func(f *detect.Facts) { f.Health.Running = 1 }}, []string{"sandbox-image critical"}, "import"},
		{"an old store beneath a mount is harmless", []change{beneath}, nil, ""},
		{"the sandbox image is nowhere", []change{noSandbox}, []string{"sandbox-image critical"}, "import"},
		{"a mount covers the open database", []change{func(f *detect.Facts) { f.Health.Runtime.Replaced = &detect.Replaced{Mountpoint: "/var/lib/containerd"} }},
			[]string{"root-replaced critical"}, "umount"},
		{"an immutable directory", []change{podFails("mkdir /p: operation not permitted"), func(f *detect.Facts) {
			f.Health.Directories = []detect.DirectoryFault{{Path: "/p", Obstacle: detect.Immutable}}
		}}, []string{"directory critical"}, "chattr -ia /p"},
		{"lost containers", []change{lost}, []string{"lost-containers critical"}, "systemctl restart containerd"},
		{"lost containers on a full disk", []change{lost, available(0)}, []string{"lost-containers critical", "short error"}, "systemctl stop kubelet"},
		{"lost containers that run twice", []change{lost, func(f *detect.Facts) { f.Health.Runtime.Lost[0].Replaced = true }},
			[]string{"lost-containers critical"}, "tasks delete --force abc"},
		{"lost containers that were found again too late", []change{lost, func(f *detect.Facts) { f.Health.Runtime.Lost[0].Listed = true }},
			[]string{"lost-containers critical"}, "crictl stop abc"},
		{"an unknown error", []change{podFails("Failed to create sandbox: the flux capacitor is empty")}, []string{"pods-fail critical"}, "kubectl describe pod web -n shop"},
		{"that error, while other pods start", []change{podFails("Failed to create sandbox: the flux capacitor is empty"), othersStart}, []string{"pods-fail error"}, ""},
		{"that error, just after another pod's start", []change{podFails("Failed to create sandbox: EOF"), func(f *detect.Facts) {
			f.Health.Waiting[0].Since = now.Add(-20 * time.Second)
			f.Health.LastStart = now.Add(-5 * time.Second)
		}}, []string{"pods-fail error"}, ""},
		{"a line in fstab is not blamed for a pod's own error", []change{notMounted, podFails("Failed to create sandbox: the flux capacitor is empty")},
			[]string{"pods-fail critical", "not-mounted warning"}, ""},
		{"such an error of a pod that has its sandbox", []change{podFails("the flux capacitor is empty")}, []string{"pods-fail error"}, ""},
		{"that pod, while other pods start", []change{podFails("the flux capacitor is empty"), othersStart}, []string{"pods-fail warning"}, ""},
		{"the API server is out of reach", []change{func(f *detect.Facts) { f.Health.APIServerError = "refused" }}, []string{"cut-off critical"}, ""},
		{"it may lack space on this node", []change{available(0), func(f *detect.Facts) { f.Health.APIServerError = "refused" }}, []string{"short error", "cut-off error"}, ""},
		{"that error, on a short disk", []change{podFails("Failed to create sandbox: the flux capacitor is empty"), available(5 << 30)}, []string{"short error", "pods-fail error"}, ""},
		{"an error of storage, while other pods start", []change{podFails("open /x: input/output error"), othersStart}, []string{"pods-fail error"}, ""},
		{"a pod that names no image", []change{podFails(`failed to resolve reference "web:1": not found`)}, []string{"pods-wait warning"}, ""},
		{"a pod that has waited long", []change{podFails("")}, []string{"pods-wait warning"}, ""},
		{"a pod that has just come", []change{podFails(""), func(f *detect.Facts) { f.Health.Waiting[0].Since = now.Add(-time.Minute) }}, nil, ""},
		{"a pod without a sandbox", []change{stalls}, []string{"pods-stall critical"}, "journalctl -u kubelet"},
		{"that pod, a second earlier", []change{stalls, func(f *detect.Facts) { f.Now = now.Add(-time.Second) }}, nil, ""},
		{"that pod, while others start", []change{stalls, othersStart}, nil, ""},
		{"that pod, with a volume to attach", []change{stalls, func(f *detect.Facts) { f.Health.Waiting[0].LocalVolumes = false }}, nil, ""},
		{"that pod, pulling its image", []change{stalls, func(f *detect.Facts) { f.Health.Waiting[0].NoSandbox = false }}, nil, ""},
		{"truncated layers", []change{podFails("ttrpc: closed"), func(f *detect.Facts) {
			f.Health.Runtime.Truncated = &detect.Truncated{Files: 1, First: "/l/pause", Images: []string{"pause:1"}}
		}}, []string{"layers-truncated critical"}, "crictl rmi pause:1"},
		{"a locked database", []change{runtimeDown, func(f *detect.Facts) { f.Health.Runtime.LockedBy = 7 }}, []string{"database-locked critical"}, "-p 7"},
		{"a condition that is seen from outside", []change{stalls, func(f *detect.Facts) { f.Conditions.StorageBroken = "/ is read-only" }},
			[]string{"storage-broken critical"}, ""},
		{"a call has failed", []change{callHasFailed}, []string{"call-fails error"}, ""},
		{"a container has started since", []change{callHasFailed, othersStart}, []string{"call-fails info"}, ""},
		{"that says nothing about a pull", []change{callHasFailed, othersStart, func(f *detect.Facts) { f.FailedCallIsPull = true }}, []string{"call-fails error"}, ""},
		{"a pod that cleave holds back", []change{podFails("refused"), func(f *detect.Facts) {
			f.Held = []assessment.Hold{{Pod: assessment.Pod{Namespace: "shop", Name: "web"}}}
		}},
			[]string{"held warning"}, ""},
		{"no network", []change{podFails("network is not ready"), func(f *detect.Facts) { f.Conditions.NotReady = "NetworkReady=false" }}, []string{"not-ready critical"}, ""},
		{"DiskPressure outlasts the shortage", []change{func(f *detect.Facts) { f.Conditions.DiskPressureSince = &now }}, []string{"disk-pressure error"}, ""},
		{"a memory volume without a sizeLimit", []change{func(f *detect.Facts) {
			f.Volumes.FullInMemory = []assessment.MemoryVolume{{Pod: "shop/cache", Volume: "v", SizedBy: assessment.ByMemoryLimit}}
		}}, []string{"memory-volume warning"}, "raise the pod's memory limit:"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			facts := healthy()
			for _, change := range tc.changes {
				change(&facts)
			}
			findings := detect.All(facts)
			var got []string
			for _, f := range findings {
				got = append(got, fmt.Sprint(f.Kind, " ", f.Severity, map[bool]string{true: " broken"}[f.Broken]))
				if f.Summary == "" || f.Label == "" || len(f.Label) > 6 {
					t.Errorf("it can't be printed: %+v", f)
				}
			}
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
			if first := append(findings.Steps(), finding.Step{})[0]; !strings.Contains(first.Command+" # "+first.Text, tc.fix) {
				t.Errorf("the first step is %+v, want %q in it", first, tc.fix)
			}
		})
	}
}

// An error is a pod's or a registry's text, and must neither move the terminal nor fill it.
func TestErrorsAreSafeToPrint(t *testing.T) {
	t.Parallel()
	facts := healthy()
	podFails("\x1b[2J\nSHORT  forged " + strings.Repeat("x", 5000) + ": the cause")(&facts)
	evidence := detect.All(facts)[0].Evidence[0]
	if strings.ContainsAny(evidence, "\x1b\n") || len(evidence) > 500 || !strings.HasSuffix(evidence, "the cause") {
		t.Errorf("%q", evidence)
	}
}
