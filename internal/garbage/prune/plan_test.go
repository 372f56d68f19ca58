package prune

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

func TestNewPlan(t *testing.T) {
	t.Parallel()
	now := time.Now()
	places := []fsstats.Place{
		{Filesystem: fsstats.Filesystem{Device: fsstats.Device{Major: 8, Minor: 1}, CapacityBytes: 1000, AvailableBytes: 100}},
		{Filesystem: fsstats.Filesystem{Device: fsstats.Device{Major: 8, Minor: 2}, CapacityBytes: 1000, AvailableBytes: 900, InodesTotal: new(uint64(100)), InodesFree: new(uint64(30))}},
	}
	item := func(kind reclaim.Kind, id, device string, days int, after ...string) reclaim.Garbage {
		return reclaim.Garbage{Kind: kind, ID: id, Since: now.AddDate(0, 0, -days), After: after, Files: map[string]inventory.Figure{id: {Filesystem: device, Bytes: 50, Inodes: 1}}}
	}
	log, job := item(reclaim.RotatedLogs, "job-log", "8:1", 9), item(reclaim.FinishedPods, "job", "8:1", 1)
	job.Files[log.ID] = log.Files[log.ID]
	survey := reclaim.Survey{Garbage: []reclaim.Garbage{
		log, job, item(reclaim.OldContainers, "crashed", "8:2", 9),
		item(reclaim.PullableImages, "job-image", "8:1", 9, "job"), item(reclaim.PullableImages, "old", "8:1", 8), item(reclaim.PullableImages, "new", "8:1", 1),
	}}
	for name, tc := range map[string]struct{ include, free, age, want string }{
		"by default":                      {want: "old new crashed: 150; [finished-pods] job job-image: 150; [rotated-logs] job-log: 50"},
		"a file counts once":              {include: "finished-pods rotated-logs", want: "old new crashed job job-image: 300"},
		"a young pod keeps its old image": {include: "finished-pods", age: "7d", want: "old crashed: 100; [rotated-logs] job-log: 50"},
		"only for a disk that needs it":   {include: "finished-pods", free: "15%", want: "old: 50"},
		"what has a price goes last":      {include: "finished-pods", free: "21%", want: "old new job: 200"},
		"inodes count for a share":        {include: "finished-pods", free: "31%", want: "old new crashed job job-image: 300"},
		"the target is met":               {free: "10%", want: ": 0"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := Request{Include: strings.Fields(tc.include)}
			if tc.free != "" && r.Free.Set(tc.free) != nil || tc.age != "" && r.OlderThan.Set(tc.age) != nil {
				t.Fatal("the flags are refused")
			}
			p := NewPlan(survey, places, r, now)
			got := summed(p.Items)
			for _, o := range p.Offers {
				got += fmt.Sprint("; ", o.Include, " ", summed(o.Items))
			}
			if got != tc.want {
				t.Errorf("got  %s\nwant %s", got, tc.want)
			}
		})
	}
}

func summed(list Items) string {
	var ids []string
	for _, item := range list {
		ids = append(ids, item.ID)
	}
	return fmt.Sprint(strings.Join(ids, " "), ": ", list.Frees("").Bytes)
}

func TestATargetAllowsForRootsReserve(t *testing.T) {
	t.Parallel()
	for kind, want := range map[string]int64{"ext4": 360 + 100 - 30, "xfs": 360} {
		if got := (Target{percent: 20}).missing(fsstats.Filesystem{Type: kind, CapacityBytes: 1800, FreeBytes: 30}).Bytes; got != want {
			t.Errorf("a full %s lacks %d bytes, want %d", kind, got, want)
		}
	}
}

// A target or an age that was misread would delete more than was asked for.
func TestUnclearFlagsAreRefused(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"", "20", "0%", "101%", "NaN%", "-5Gi", "0Gi", "20m", "1e9"} {
		if new(Target).Set(text) == nil {
			t.Errorf("--free %q is accepted", text)
		}
	}
	for _, text := range []string{"", "7", "-1h", "-1d", "1w", "999999d"} {
		if new(Age).Set(text) == nil {
			t.Errorf("--older-than %q is accepted", text)
		}
	}
}

func TestAPlanForOneDiskLeavesTheOthersAlone(t *testing.T) {
	t.Parallel()
	item := func(kind reclaim.Kind, id, device string, after ...string) reclaim.Garbage {
		return reclaim.Garbage{Kind: kind, ID: id, After: after, Files: map[string]inventory.Figure{id: {Filesystem: device, Bytes: 50}}}
	}
	all := NewPlan(reclaim.Survey{Garbage: []reclaim.Garbage{
		item(reclaim.HostLogs, "syslog.1", "8:1"), item(reclaim.OldContainers, "crashed", "8:1"), item(reclaim.OldContainers, "other", "8:1"),
		item(reclaim.PullableImages, "its-image", "8:2", "crashed"), item(reclaim.PullableImages, "model", "8:2"),
	}}, nil, Request{Include: []string{"host-logs"}}, time.Now())
	for device, want := range map[string]string{"8:1": "crashed other syslog.1: 150", "8:2": "model crashed its-image: 150", "8:3": ": 0"} {
		if got := summed(all.For(device).Items); got != want {
			t.Errorf("for %s: got %s, want %s", device, got, want)
		}
	}
}
