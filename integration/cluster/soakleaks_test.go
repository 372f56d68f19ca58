package cluster_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/footprint"
)

// By how much a figure may exceed that after the first tenth. In a full run the last processes see
// at least 1 500 pods and 150 pulls.
const (
	// The last collection may have met a listing or a scrape. A kibibyte for each pod is more.
	liveSlackBytes = 1 << 20
	// The heap grows to about twice what is live, and Go returns free pages slowly.
	residentSlackBytes = 16 << 20
	// One idle connection, which has a descriptor and three goroutines.
	descriptorSlack, goroutineSlack = 1, 3
	// Forecasts, causes and classes of data come and go, for each of five roles.
	gaugeSlack = 30
	// A counter begins with its first event, such as an error of a method. One for each pull is more.
	counterSlack = 100
	// Files that are not preallocated list the present images and folders. 50 bytes for each pod are more.
	fileSlackBytes = 64 << 10
)

// A holding is an amount of something that could leak.
type holding struct{ amount, slack int64 }

// holdings measures a node at rest, and keeps the details in files that begin with label. Each
// figure is the least of several looks, because periodic work takes more for a moment. The live
// heap changes only with a garbage collection, so the looks have to span several of those.
func (s *soak) holdings(label string) map[string]holding {
	all := map[string]holding{}
	put := func(name string, amount, slack int64) {
		if old, ok := all[name]; !ok || amount < old.amount {
			all[name] = holding{amount, slack}
		}
	}
	for range 20 {
		for unit, command := range map[string]string{serveUnit: "status", snapshotterUnit: "snapshotter status"} {
			proc := "/proc/" + s.pids[unit]
			open := s.sh("find " + proc + "/fd -mindepth 1 -printf '%f %l\\n' || true") // some close meanwhile
			s.keep(label+"-"+unit+"-descriptors.txt", open)
			put(unit+": descriptors", int64(strings.Count(open, "\n")+1), descriptorSlack)
			put(unit+": resident bytes", s.parse(s.sh("awk '/^RssAnon/ { print $2 }' "+proc+"/status"))<<10, residentSlackBytes)
			var status struct{ Memory footprint.Memory }
			s.keep(label+"-"+unit+"-status.json", s.ask(command, &status))
			put(unit+": live bytes", int64(status.Memory.LiveBytes), liveSlackBytes)
			put(unit+": goroutines", int64(status.Memory.Goroutines), goroutineSlack)
		}
		files := s.sh("find /var/lib/cleave /run/cleave -ignore_readdir_race -xdev ! -type d -printf '%s %p\\n'")
		s.keep(label+"-files.txt", files)
		var count, size int64
		for line := range strings.Lines(files) {
			count, size = count+1, size+s.parse(strings.Fields(line)[0])
		}
		put("state: files", count, 0)
		put("state: bytes", size, fileSlackBytes)
		<-time.After(1300 * time.Millisecond) // out of step with work that comes each second
	}
	series := s.scrape()
	s.keep(label+"-metrics.txt", strings.Join(series, "\n"))
	var gauges, counters int64
	for _, line := range series {
		switch name := line[:strings.IndexAny(line, "{ ")]; {
		case strings.Contains(line, `pod="job-`):
			s.t.Errorf("a pod that is gone has the series %s", line)
		case strings.HasSuffix(name, "_bucket"), strings.HasSuffix(name, "_sum"): // a histogram counts once
		case strings.HasSuffix(name, "_total"), strings.HasSuffix(name, "_count"):
			counters++
		default:
			gauges++
		}
	}
	put("series: gauges", gauges, gaugeSlack)
	put("series: counters", counters, counterSlack)
	return all
}

func (s *soak) compareHoldings(first, last map[string]holding) {
	var table strings.Builder
	for _, name := range slices.Sorted(maps.Keys(last)) {
		was, is, slack := first[name].amount, last[name].amount, last[name].slack
		fmt.Fprintf(&table, "\n%-36s %10d %10d %+10d", name, was, is, slack)
		if was == 0 || is == 0 {
			s.t.Errorf("%s: not known; does this cleave's status have the figure?", name)
		} else if is > was+slack {
			s.t.Errorf("%s: %d after the first tenth and %d at the end, want at most %d more", name, was, is, slack)
		}
	}
	s.note("after the first tenth, at the end, and the tolerance:%s", &table)
}
