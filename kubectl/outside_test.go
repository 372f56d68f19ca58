package kubectl

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cleave-cri/cleave/internal/assessment/podstart"
)

// A pod that is slow to start may not make its node look broken.
func TestStateOfANodeWithAPendingPod(t *testing.T) {
	t.Parallel()
	longAgo := metav1.NewTime(time.Now().Add(-time.Hour))
	for _, tc := range []struct {
		name   string
		change func(*corev1.Pod, *startEvents)
		want   string
	}{
		{"nothing has happened", func(*corev1.Pod, *startEvents) {}, "PODS STALL"},
		{"it pulls", func(_ *corev1.Pod, e *startEvents) { e.pastSandbox = map[types.UID]bool{"u": true} }, calmState},
		{"the events are unknown", func(_ *corev1.Pod, e *startEvents) { e.complete = false }, calmState},
		{"it lacks a Secret", func(_ *corev1.Pod, e *startEvents) { e.errors = map[types.UID]string{"u": `secret "s" not found`} }, calmState},
		{"it has a claim", func(p *corev1.Pod, _ *startEvents) {
			p.Spec.Volumes = []corev1.Volume{{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{}}}}
		}, calmState},
		{"it has just got its node", func(p *corev1.Pod, _ *startEvents) {
			p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, LastTransitionTime: metav1.Now()}}
		}, calmState},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: "u", CreationTimestamp: longAgo}}
			events := startEvents{complete: true}
			tc.change(pod, &events)
			state := calmState
			for _, row := range rowsFromOutside(summary{}, nil, pendingPods{waiting: []podstart.Wait{*waitOf(pod, events)}}) {
				state = stateOf(row)
			}
			if state != tc.want {
				t.Errorf("the state is %q, want %q", state, tc.want)
			}
		})
	}
}
