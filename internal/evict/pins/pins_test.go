package pins

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/evict/diskpressure"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/unpullable"
	"github.com/cleave-cri/cleave/proxy"
)

func TestPinsHoldOnlyWhileDisksAreClear(t *testing.T) {
	t.Parallel()
	thresholds, err := engine.Parse(engine.Settings{
		Hard: map[string]string{"imagefs.available": "10", "memory.available": "1Gi"}, MinReclaim: map[string]string{"imagefs.available": "5"},
	})
	if err != nil {
		t.Fatal(err)
	}
	answer, err := proto.Marshal(&runtimeapi.ListImagesResponse{Images: []*runtimeapi.Image{{RepoTags: []string{"kept:1"}}, {RepoTags: []string{"other:1"}}}})
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		const unknown, hangs = -1, -2
		var available atomic.Int64
		var condition atomic.Value
		kubelet := diskpressure.Tracker{Condition: func(context.Context) (bool, bool) { return condition.Load() == "True", condition.Load() != "" }}
		p := New(config.Config{Images: config.Images{Keep: []string{"kept"}}}, node.Live{}, &unpullable.Images{}, func() bool { return false })
		p.look = func(ctx context.Context) (bool, bool, int64) {
			n := available.Load()
			if n == hangs {
				<-t.Context().Done()
			}
			return n != unknown && !kubelet.Acting(ctx, thresholds, engine.Observations{engine.ImageFSAvailable: {Available: n, Capacity: 100}}), n != unknown, n
		}
		c := proxy.Config{Interceptors: map[string]proxy.AnswerFunc{}}
		p.Configure(&c)
		go p.Run(t.Context())
		for _, step := range []struct {
			name      string
			available int64
			condition string
			wait      time.Duration
			want      bool
		}{
			{"no facts", unknown, "", 0, false},
			{"clear", 15, "", 0, true},
			{"within the minimum reclaim, from above", 11, "", 2 * pinsAfter, true},
			{"short this moment", 9, "False", 0, false},
			{"within the minimum reclaim, from below", 14, "", 3 * pinsAfter, false},
			{"the kubelet has not seen the shortage", 14, "False", 3 * pinsAfter, true},
			{"only the kubelet has seen one", 14, "True", 2 * pinsAfter, false},
			{"clear for a short time", 50, "True", pinsAfter / 2, false},
			{"clear for long", 50, "True", pinsAfter, true},
			{"a disk hangs", hangs, "", 0, false},
		} {
			condition.Store(step.condition)
			available.Store(step.available)
			<-time.After(step.wait)
			const method = runtimeapi.ImageService_ListImages_FullMethodName
			if err := c.Gates[method](t.Context()); err != nil {
				t.Fatal(err)
			}
			better, err := c.Interceptors[method](t.Context(), answer)
			var got runtimeapi.ListImagesResponse
			if err != nil || proto.Unmarshal(better, &got) != nil || (better != nil) != step.want || step.want && (!got.Images[0].Pinned || got.Images[1].Pinned) {
				t.Errorf("%s: %v, %v", step.name, &got, err)
			}
		}
	})
}

// Without reclaim only the kubelet's collection can prevent a shortage, so it gets the images in time.
func TestRoomRunsOut(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		room []int64 // every growthOver
		want bool
	}{
		"none left":      {[]int64{0}, true},
		"one large file": {[]int64{1000, 1000, 10}, false},
		"slow growth":    {[]int64{1000, 990, 980}, false},
		"fast growth":    {[]int64{1000, 900, 800}, true},
	} {
		var room history.Levels
		for i, bytes := range tc.room {
			room = room.Add(history.Level{At: time.Unix(1e9, 0).Add(time.Duration(i) * growthOver), Available: bytes}, 2*growthOver)
		}
		if got := runsOut(room); got != tc.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}
