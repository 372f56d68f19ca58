package kube

import (
	"io"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/watch"
)

func TestPodEvents(t *testing.T) {
	t.Parallel()
	added := `{"type":"ADDED","object":` + podJSON("a", "1") + "}\n"
	for name, c := range map[string]struct {
		stream string
		want   []watch.EventType
	}{
		"empty lines":       {added + "\r\n" + added, []watch.EventType{watch.Added, watch.Added}},
		"a lost connection": {added + added[:40], []watch.EventType{watch.Added}},
		"a page":            {"<html>\n" + added, []watch.EventType{watch.Error}},
		"another kind":      {strings.Replace(added, `"Pod"`, `"Node"`, 1), []watch.EventType{watch.Error}},
		"another type":      {strings.Replace(added, "ADDED", "MOVED", 1), []watch.EventType{watch.Error}},
		"a wrong field":     {`{"type":"DELETED","object":{"kind":"Pod","metadata":7}}` + "\n", []watch.EventType{watch.Error}},
		"no end":            {strings.Repeat(" ", maxEvent) + added, []watch.EventType{watch.Error}},
	} {
		var got []watch.EventType
		for e := range watchPodEvents(io.NopCloser(strings.NewReader(c.stream))).ResultChan() {
			got = append(got, e.Type)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
