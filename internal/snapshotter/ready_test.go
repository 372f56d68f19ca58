package snapshotter

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

func TestReadiness(t *testing.T) {
	t.Parallel()
	ready, err := proto.Marshal(&runtimeapi.StatusResponse{Status: &runtimeapi.RuntimeStatus{
		Conditions: []*runtimeapi.RuntimeCondition{{Type: runtimeapi.RuntimeReady, Status: true}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	silent, lost := Obstacle{Cause: "it is silent"}, Obstacle{Cause: "the root is gone", Root: "/mnt/second"}
	synctest.Test(t, func(t *testing.T) {
		var present atomic.Pointer[Obstacle]
		present.Store(&Obstacle{})
		r := &Readiness{Obstacle: func(context.Context) Obstacle { return *present.Load() }, Log: zap.NewNop()}
		go r.Run(t.Context())
		for _, step := range []struct {
			name     string
			obstacle Obstacle
			lasts    time.Duration
			notReady bool
		}{
			{"a working snapshotter", Obstacle{}, time.Minute, false},
			{"a restart", silent, 20 * time.Second, false},
			{"its end", Obstacle{}, readyEvery, false},
			{"a second restart", silent, 20 * time.Second, false},
			{"a long silence", silent, 20 * time.Second, true},
			{"its end", Obstacle{}, readyEvery, false},
			{"a lost root", lost, readyEvery, true},
			{"its return", Obstacle{}, readyEvery, false},
		} {
			present.Store(&step.obstacle)
			<-time.After(step.lasts)
			synctest.Wait()
			answer, err := r.RuntimeStatus(t.Context(), ready)
			if err != nil || (answer != nil) != step.notReady {
				t.Fatalf("%s: the answer is replaced by %q, %v", step.name, answer, err)
			}
			if answer == nil {
				continue
			}
			var got runtimeapi.StatusResponse
			if err := proto.Unmarshal(answer, &got); err != nil {
				t.Fatal(err)
			}
			if c := got.GetStatus().GetConditions()[0]; c.GetStatus() || !strings.HasPrefix(c.GetMessage(), step.obstacle.Cause) {
				t.Errorf("%s: the condition is %v", step.name, c)
			}
		}
	})
}
