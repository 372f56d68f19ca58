package hostwriters

import (
	"fmt"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/internal/view"
)

// However names change in an hour, they make few series and few events.
func TestHostWritersAreBounded(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		writer         func(second int) string
		series, events int
	}{
		"a service rotates": {func(int) string { return "a.service" }, 6, 60},
		"it comes and goes": {func(second int) string { return []string{"a.service", ""}[second%2] }, 6, 60},
		"each is another":   {func(second int) string { return fmt.Sprint("process ", second) }, 177, 177},
	} {
		var hw Tracker
		series, events, began := map[view.HostWriter]bool{}, 0, time.Now()
		for second := range 3600 {
			var writers []view.HostWriter
			if name := tc.writer(second); name != "" {
				writers = append(writers, view.HostWriter{Device: "8:1", Name: name, Path: fmt.Sprint("/var/log/a.", second)})
			}
			events += len(hw.Update(writers, began.Add(time.Duration(second)*time.Second)))
			if w, ok := hw.Of("8:1"); ok {
				if series[w] = true; w.Name != tc.writer(second) {
					t.Fatalf("%s: %s is named while %q writes", name, w.Name, tc.writer(second))
				}
			}
		}
		if len(series) != tc.series || events != tc.events {
			t.Errorf("%s: %d series and %d events, want %d and %d", name, len(series), events, tc.series, tc.events)
		}
	}
}

// A process has made one large file, and then a service fills the disk. It is named at once.
func TestAnEarlierWriterHidesNoLaterOne(t *testing.T) {
	t.Parallel()
	var hw Tracker
	now := time.Now()
	hw.Update([]view.HostWriter{{Device: "8:1", Name: "process cp"}}, now)
	events := hw.Update([]view.HostWriter{{Device: "8:1", Name: "app.service"}}, now.Add(time.Second))
	if w, _ := hw.Of("8:1"); w.Name != "app.service" || len(events) != 1 {
		t.Errorf("%q is named, with %d events", w.Name, len(events))
	}
}
