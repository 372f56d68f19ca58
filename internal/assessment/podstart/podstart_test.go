package podstart_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/internal/assessment/podstart"
)

func TestCause(t *testing.T) {
	t.Parallel()
	for message, want := range map[string]podstart.Cause{
		"":              podstart.NoError,
		"something new": podstart.Unknown,
		`MountVolume.SetUp failed for volume "v": mount failed: exec: "mount": executable file not found`: podstart.Unknown,
		`Failed to create log directory for pod "w": mkdir /var/log/pods/w: file name too long`:           podstart.Specification,
		"pull QPS exceeded": podstart.NoError,
		`failed to create containerd container: get apparmor_parser version: exec: "apparmor_parser": executable file not found`: podstart.Unknown,
		`failed to generate apparmor spec opts: apparmor profile not found web`:                                                  podstart.Specification,
		`MountVolume.SetUp failed for volume "v": secret "web-tls" not found`:                                                    podstart.Specification,
		`MountVolume.SetUp failed for volume "v": driver name d not found`:                                                       podstart.Specification,
		`failed to pull and unpack image "r/cni:9": failed to resolve image: r/cni:9: not found`:                                 podstart.Specification,
		`failed to create containerd task: exec: "/app": permission denied`:                                                      podstart.Specification,
		`Failed to create sandbox for pod "web": exec: "/pause": permission denied`:                                              podstart.Unknown,
		`Failed to create sandbox for pod "web": write /proc/sys/net/x: invalid argument`:                                        podstart.Specification,
		"mkdir /var/lib/kubelet/pods/u: read-only file system":                                                                   podstart.Storage,
		"write /var/lib/containerd/x: no space left on device":                                                                   podstart.NoSpace,
		`failed to get sandbox image "pause": open /x: input/output error`:                                                       podstart.Storage,
		`failed to get sandbox image "pause": dial tcp: connection refused`:                                                      podstart.SandboxImage,
		"failed to create containerd container: parent snapshot sha256:ab does not exist":                                        podstart.Store,
		"exec /web: exec format error":                                                                                           podstart.Image,
		`Failed to create sandbox for pod "web": failed to pull image "pause": not found`:                                        podstart.SandboxImage,
		`Failed to create sandbox for pod "web": failed to setup network for sandbox "ab": no IP addresses available`:            podstart.Network,
		`failed to resolve reference "r/web:1": dial tcp: lookup r: no such host`:                                                podstart.Network,
		`failed to resolve reference "r/snapshot-controller:1": not found`:                                                       podstart.Specification,
		`error mounting "/x" to rootfs at "/etc/a": create mountpoint: read-only file system`:                                    podstart.Specification,
		`MountVolume.SetUp failed for volume "v" (UniqueName: "u"): configmap "settings" not found`:                              podstart.Specification,
	} {
		if got := (podstart.Wait{Error: message}).Cause(); got != want {
			t.Errorf("%q has the cause %d, want %d", message, got, want)
		}
	}
}

func TestOf(t *testing.T) {
	t.Parallel()
	waiting := func(reason, message string) corev1.ContainerStatus {
		return corev1.ContainerStatus{State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}}
	}
	crashed := func(reason string) corev1.ContainerStatus {
		c := waiting("CrashLoopBackOff", "back-off 10s")
		c.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{Reason: reason, Message: "why", FinishedAt: metav1.Now()}
		return c
	}
	running := corev1.ContainerStatus{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}
	const none = "no wait"
	for _, tc := range []struct {
		name       string
		containers []corev1.ContainerStatus
		want       string
	}{
		{"it runs", []corev1.ContainerStatus{running}, none},
		{"it has no sandbox yet", []corev1.ContainerStatus{waiting("ContainerCreating", "")}, ""},
		{"its init container runs", []corev1.ContainerStatus{running, waiting("PodInitializing", "")}, none},
		{"its init container crashes", []corev1.ContainerStatus{crashed("Error"), waiting("PodInitializing", "")}, none},
		{"its container can't be started", []corev1.ContainerStatus{crashed("StartError")}, "why"},
		{"its second container can't be created", []corev1.ContainerStatus{running, waiting("CreateContainerError", "why")}, "why"},
	} {
		got := none
		if wait := podstart.Of("shop/web", time.Time{}, tc.containers); wait != nil {
			got = wait.Error
		}
		if got != tc.want {
			t.Errorf("%s: %q, want %q", tc.name, got, tc.want)
		}
	}
}
