package evict

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/evict"
)

// goingRuntime has a pod's container until some time, and answers with an error until another.
type goingRuntime struct {
	runtimeapi.RuntimeServiceClient
	answers, empty time.Time
}

func (r goingRuntime) ListContainers(_ context.Context, q *runtimeapi.ListContainersRequest, _ ...grpc.CallOption) (*runtimeapi.ListContainersResponse, error) {
	switch now := time.Now(); {
	case q.GetFilter().GetLabelSelector()["io.kubernetes.pod.uid"] != "u":
		return &runtimeapi.ListContainersResponse{}, nil
	case now.Before(r.answers):
		return nil, errors.New("busy")
	case now.Before(r.empty):
		return &runtimeapi.ListContainersResponse{Containers: []*runtimeapi.Container{{Id: "c"}}}, nil
	}
	return &runtimeapi.ListContainersResponse{}, nil
}

// An eviction ends when the pod's containers are gone, not when the API server has deleted the pod;
// if the containers stay, it has not failed.
func TestBytesAreBack(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name           string
		answers, empty time.Duration
		// held is what the pod has in each second; then it is unknown.
		held  []uint64
		want  evict.Released
		after time.Duration
	}{
		{"gone at once", 0, 0, []uint64{600}, evict.Released{Bytes: 600, Measured: true}, 0},
		{"it wrote until its end", 0, 3 * time.Second, []uint64{500, 600, 40}, evict.Released{Bytes: 600, Measured: true}, 3 * time.Second},
		{"a runtime that is busy says nothing", 2 * time.Second, 0, []uint64{600}, evict.Released{Bytes: 600, Measured: true}, 2 * time.Second},
		{"it was gone before this process measured it", 0, 0, nil, evict.Released{}, 0},
		{"they stay", 0, time.Hour, []uint64{600}, evict.Released{}, bytesWait},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				b := bytesBack{runtime: goingRuntime{answers: began.Add(tc.answers), empty: began.Add(tc.empty)}, held: func() (uint64, bool) {
					if second := int(time.Since(began).Seconds()); second < len(tc.held) {
						return tc.held[second], true
					}
					return 0, false
				}}
				got, err := b.Await(t.Context(), "u")
				if got != tc.want || err != nil || time.Since(began) != tc.after {
					t.Errorf("after %s: %+v, %v; want %+v after %s", time.Since(began), got, err, tc.want, tc.after)
				}
				ctx, cancel := context.WithCancel(t.Context())
				cancel()
				b.runtime = goingRuntime{empty: time.Now().Add(time.Hour)}
				if _, err := b.Await(ctx, "u"); !errors.Is(err, context.Canceled) {
					t.Errorf("at the end: %v", err)
				}
				// A pod whose end took nearly all the time is gone all the same.
				ctx, cancel = context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if got, err := b.Await(ctx, "u"); got.Measured || err != nil {
					t.Errorf("when the time is over: %+v, %v", got, err)
				}
			})
		})
	}
}

// emptyCluster is a kubelet and an API server without pods.
type emptyCluster struct {
	settings *kubelet.Settings
	client   *kube.Client
}

func (c emptyCluster) RunningKubelet() *kubelet.Settings { return c.settings }
func (c emptyCluster) Client() *kube.Client              { return c.client }
func (emptyCluster) Pods() kube.View                     { return kube.View{} }

// Without a kubelet, nothing would end the containers of an evicted pod.
func TestNoPodIsEvictedWithoutAKubelet(t *testing.T) {
	t.Parallel()
	for want, cluster := range map[string]emptyCluster{
		"no API server": {},
		"does not run":  {nil, &kube.Client{}},
		"knows no pod":  {&kubelet.Settings{}, &kube.Client{}},
	} {
		p := &PodEvictor{kubernetes: cluster, Logs: &KeptLogs{}}
		if _, err := p.Evict(t.Context(), engine.Eviction{UID: "1", Namespace: "shop", Name: "web"}, true); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
