package view

import (
	"testing"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/episode"
)

func TestLastEpisode(t *testing.T) {
	t.Parallel()
	at := func(minute int) time.Time { return time.Date(2026, 1, 2, 0, minute, 0, 0, time.UTC) }
	space := episode.Parse("The node was low on resource: ephemeral-storage.")
	two := []episode.Eviction{{Pod: "a/web", At: at(0), Reason: space}, {Pod: "a/hog", At: at(1), Reason: space}}
	collected := func(minute int) []episode.Node {
		return []episode.Node{{Log: episode.Log{Shortages: []episode.Shortage{{Rule: episode.NodeSpace, From: at(minute), Until: at(minute), End: episode.AfterGarbage}}}}}
	}
	const both, garbage = "evicted a/hog (short of space), after a/web", "found the node short of space; that ended before the kubelet had to evict a pod"
	withImage := collected(0)
	withImage[0].Log.Images = []episode.DeletedImage{{At: at(-60)}, {At: at(0)}}
	for _, tc := range []struct {
		name  string
		known *LastAction
		facts episode.Facts
		want  string
	}{
		{"only a drain", nil, episode.Facts{Evictions: []episode.Eviction{{Pod: "a/web", At: at(0), Reason: episode.Parse("drained")}}}, ""},
		{"garbage an hour later", nil, episode.Facts{Evictions: two, Nodes: collected(60)}, both},
		{"garbage days later", nil, episode.Facts{Evictions: two, Nodes: collected(5000)}, garbage},
		{"an image was deleted", nil, episode.Facts{Nodes: withImage}, "found the node short of space; that ended after the deletion of 1 unused image"},
		{"only the condition", nil, episode.Facts{Nodes: []episode.Node{{PressureUntil: at(6)}}}, "ended the node's DiskPressure; `cleave timeline` looks for what happened"},
		{"the history has one of them", &LastAction{At: at(1).Add(time.Second), By: ByKubelet, Pod: "a/hog"}, episode.Facts{Evictions: two}, both},
		{"cleave has acted since", &LastAction{At: at(2), By: ByCleave, Text: "own"}, episode.Facts{Evictions: two}, "own"},
		{"the condition was cleave's", &LastAction{At: at(2), By: ByCleave, Text: "own"}, episode.Facts{Nodes: []episode.Node{{PressureUntil: at(3)}}}, "own"},
	} {
		got := ""
		if last := Later(tc.known, LastEpisode(tc.facts)); last != nil {
			got = last.Text
		}
		if got != tc.want {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}
