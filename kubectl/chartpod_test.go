package kubectl

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestAFailedPullIsAFault(t *testing.T) {
	t.Parallel()
	for reason, want := range map[string]bool{"ImagePullBackOff": true, "ErrImagePull": true, "ContainerCreating": false, "PodInitializing": false} {
		waiting := corev1.ContainerStatus{Image: "cleave:1", State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason}}}
		if err := faultOf(corev1.Pod{Status: corev1.PodStatus{Phase: corev1.PodPending, ContainerStatuses: []corev1.ContainerStatus{waiting}}}); (err != nil) != want {
			t.Errorf("%s: got %v", reason, err)
		}
	}
}
