package shadow

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/zap"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/node"
)

const mib = int64(1) << 20

// short is a decision about a disk that lacks this much: images that free twice their size, and a pod that
// would be evicted after them.
func short(at time.Time, need int64, images map[string]int64, victim string) record.Record {
	r := record.Record{Input: engine.Input{Now: at}, Decision: engine.Decision{
		Outcome: engine.Pressure, Threshold: engine.Threshold{Signal: engine.NodeFSAvailable, Value: engine.Value{Quantity: resource.NewQuantity(100*mib, resource.BinarySI)}}, NeedBytes: &need,
	}}
	step := record.Step{Kind: engine.UnusedImages, Images: &record.ImageChoice{Known: garbage.Images{}}}
	for id, bytes := range images {
		step.Images.Known[id] = garbage.Image{ID: id, SizeBytes: bytes}
		step.Items = append(step.Items, record.Item{ID: id, ExpectedBytes: new(2 * bytes)})
	}
	r.Steps = []record.Step{step}
	if victim != "" {
		r.Decision.Victim = &engine.Eviction{UID: victim, Namespace: "shop", Name: victim}
	}
	return r
}

// A week on a node: each pod and image counts once for each of the two, also over a restart, and
// older ones don't count.
func TestWeek(t *testing.T) {
	t.Parallel()
	dir, now := t.TempDir(), time.Now().UTC().Round(0)
	open := func() *Store {
		s, err := Open(dir, now.Add(-10*24*time.Hour))
		if err != nil || s.note != "" {
			t.Fatal(s.note, err)
		}
		return s
	}
	s := open()
	has := 50 * mib
	s.Images(map[string]int64{"a": 30 * mib, "b": 40 * mib, "c": mib}, now)
	s.Pods([]Pod{{UID: "1", Name: "shop/1", Bytes: &has}, {UID: "2", Name: "shop/2"}, {UID: "old", Name: "shop/old", Evicted: true}}, now)
	s.Decided(short(now.Add(-8*24*time.Hour), mib, map[string]int64{"long ago": mib}, ""))
	s.Decided(short(now, 10*mib, map[string]int64{"a": 30 * mib}, "1")) // the image would be enough
	s.Decided(short(now, 90*mib, map[string]int64{"a": 30 * mib}, "1"))
	s.Decided(short(now, 90*mib, map[string]int64{"a": 30 * mib}, "1")) // it was not deleted, so it is picked again
	s.Decided(record.Record{Input: engine.Input{Now: now}, Decision: engine.Decision{Outcome: engine.Calm}})
	if err := s.Close(now); err != nil {
		t.Fatal(err)
	}
	s = open()
	s.Images(map[string]int64{"a": 0, "b": 40 * mib, "c": mib}, now)
	s.Pods([]Pod{{UID: "1", Name: "shop/1", Bytes: &has}, {UID: "2", Name: "shop/2"}}, now)
	s.Images(map[string]int64{"c": mib}, now)
	for range 2 {
		s.Pods([]Pod{{UID: "1", Name: "shop/1", Evicted: true}, {UID: "2", Name: "shop/2", Evicted: true}}, now)
	}
	s.Images(map[string]int64{"b": 40 * mib, "c": mib}, now) // pulled again
	s.Images(map[string]int64{"c": mib}, now)
	if err := s.Close(now); err != nil {
		t.Fatal(err)
	}
	got, err := Beside(explain.Timeline{}, dir, time.Time{}, "", now)
	if err != nil || got.Note != "" {
		t.Fatal(got.Note, err)
	}
	want := &Week{Since: now.Add(-keepFor), Kubelet: Sum{Pods: 2, Images: 3, ImageBytes: 80 * mib}, Cleave: Sum{Pods: 1, Images: 1, ImageBytes: 30 * mib}}
	if diff := cmp.Diff(want, got.Week); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
	var text strings.Builder
	if err := got.WriteText(&text, now); err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{"shop/1 was evicted by the kubelet (50.0Mi)", "shop/1 would have been evicted by cleave", "image b was deleted", "what happened                          2   3 (80.0Mi)", "cleave, in dry run                     1   1 (30.0Mi)"} {
		if !strings.Contains(text.String(), line) {
			t.Errorf("no %q in\n%s", line, text.String())
		}
	}
	if one, err := Beside(explain.Timeline{}, dir, time.Time{}, "2", now); err != nil || len(one.Events) != 1 {
		t.Errorf("about one pod: %+v, %v", one.Events, err)
	}
}

// A decision is in the timeline at once, so the table below it must not lag.
func TestADecisionCountsAtOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s, err := Open(dir, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		go s.Watch(t.Context(), Sources{Images: func() map[string]int64 { return nil }}, zap.NewNop())
		counts := func(pods int) {
			t.Helper()
			synctest.Wait()
			if got, err := Beside(explain.Timeline{}, dir, time.Time{}, "", time.Now()); err != nil || got.Week == nil || got.Week.Cleave.Pods != pods {
				t.Errorf("%+v, %q, %v, want %d pods", got.Week, got.Note, err, pods)
			}
		}
		counts(0)
		s.Decided(short(time.Now(), mib, nil, "1"))
		counts(1)
	})
}

// An image counts as deleted by the kubelet when a listing no longer has it.
func TestTheKubeletsDeletionsCount(t *testing.T) {
	t.Parallel()
	both, one := map[string]int64{"a": mib, "b": 2 * mib}, map[string]int64{"a": mib}
	for _, tc := range []struct {
		name string
		// listings has one for each minute from the start; nil if it fails.
		listings []map[string]int64
		err      error
		want     Sum
	}{
		{"in the first minute", []map[string]int64{both, one}, nil, Sum{Images: 1, ImageBytes: 2 * mib}},
		{"while cleave can't plan", []map[string]int64{both, both, one}, errors.New("no plan"), Sum{Images: 1, ImageBytes: 2 * mib}},
		{"not while the runtime is down", []map[string]int64{both, nil, both}, errors.New("no answer"), Sum{}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				start, found := time.Now(), make(chan struct{})
				s, err := Open(dir, start)
				if err != nil {
					t.Fatal(err)
				}
				close(found)
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(len(tc.listings))*imagesEvery-time.Second)
				defer cancel()
				var listed map[string]int64
				s.Watch(ctx, Sources{
					State: func() *node.State { return &node.State{} }, KubeletFound: found, Images: func() map[string]int64 { return listed },
					Collect: func(context.Context) ([]record.Step, error) {
						if l := tc.listings[time.Since(start)/imagesEvery]; l != nil {
							listed = l
						}
						return nil, tc.err
					},
				}, zap.NewNop())
				if got, err := Beside(explain.Timeline{}, dir, time.Time{}, "", time.Now()); err != nil || got.Week == nil || got.Week.Kubelet != tc.want {
					t.Errorf("%+v, %v, want %+v for the kubelet", got.Week, err, tc.want)
				}
			})
		})
	}
}

// Without such a file a timeline is unchanged.
func TestWithoutAFile(t *testing.T) {
	t.Parallel()
	if got, err := Beside(explain.Timeline{Note: "n"}, t.TempDir(), time.Time{}, "", time.Now()); err != nil || got.Week != nil || got.Note != "n" {
		t.Errorf("%+v, %v", got, err)
	}
}
