package enospc

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const full = ": no space left on device"

func TestInError(t *testing.T) {
	t.Parallel()
	for message, want := range map[string]Resource{
		`pull image "r/inotify:1": write /var/lib/containerd/tmpmounts/usr/share/keyrings/a` + full + ": unknown": Disk,
		`error mounting "/a" to rootfs at "/b": mkdir /run/b` + full:                                              Disk,
		`failed to mount rootfs component` + full:                                                                 Disk,
		`error mounting "/a" to rootfs at "/b": mount /a:/b, flags: 0x5000` + full:                                Mounts,
		`inotify_add_watch /sys/fs/cgroup/a` + full:                                                               Watches,
		`failed to create inotify fd: too many open files`:                                                        Instances,
		`unable to create session key: disk quota exceeded: unknown`:                                              Keys,
		`mkdir /sys/fs/cgroup/memory/kubepods/a` + full:                                                           Cgroups,
		`failed to unshare remaining namespaces` + full:                                                           Namespaces,
		`exec: "/a` + full + `": stat /a` + full + `: no such file or directory`:                                  "",
		`unexpected status from GET request: 500 - Server message: write /data` + full:                            "",
		`open /a: too many open files`:                                                                            "",
	} {
		if got := InError(message); got != want {
			t.Errorf("%s: got %q, want %q", message, got, want)
		}
	}
}

func TestOf(t *testing.T) {
	t.Parallel()
	now := time.Now()
	type state = corev1.ContainerState
	waits := func(reason, message string) state {
		return state{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}
	}
	ended := func(reason string, code int32, ago time.Duration) state {
		return state{Terminated: &corev1.ContainerStateTerminated{Reason: reason, ExitCode: code, Message: "write /a" + full, FinishedAt: metav1.NewTime(now.Add(-ago))}}
	}
	runs := state{Running: &corev1.ContainerStateRunning{}}
	for name, tc := range map[string]struct {
		now, last      state
		counts, proven bool
	}{
		"a pull":                   {waits("ImagePullBackOff", "write /a"+full), state{}, true, true},
		"the name of an image":     {waits("InvalidImageName", "a"+full), state{}, false, false},
		"a start, again and again": {waits("CrashLoopBackOff", ""), ended("StartError", 128, time.Minute), true, true},
		"a start that has worked":  {runs, ended("StartError", 128, time.Minute), false, false},
		"its own word":             {ended("Error", 1, 30*time.Minute), state{}, true, false},
		"yesterday":                {ended("Error", 1, 24*time.Hour), state{}, false, false},
		"it has just restarted":    {runs, ended("Error", 1, time.Minute), true, false},
		"it has run since":         {runs, ended("Error", 1, 30*time.Minute), false, false},
		"it has succeeded":         {ended("Completed", 0, 0), state{}, false, false},
		"it lacked memory":         {ended("OOMKilled", 137, 0), state{}, false, false},
	} {
		f, ok := Of("shop", "web", corev1.ContainerStatus{State: tc.now, LastTerminationState: tc.last})
		if counts := ok && f.Lacks == Disk && f.Current(now); counts != tc.counts || counts && f.Proven() != tc.proven {
			t.Errorf("%s: %+v, %t", name, f, ok)
		}
	}
}
