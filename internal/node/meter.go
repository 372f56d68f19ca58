package node

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/internal/node/tasks"
)

// meter measures the owners that a survey has found.
type meter struct {
	index    *index.Index
	files    *kubeletFiles
	rankings *rankings
	scarcity *scarcity
	tasks    *tasks.Table
	reported *reportedUsage
	open     *openFiles
	pulls    pulls
	hurry    *hurry
	// projects says that the split snapshotter's figures are the kernel's counters of projects.
	projects bool
	// ownersMu serializes setOwners.
	ownersMu sync.Mutex
}

// hotOftener is how many times more often owners that have written are measured
// than the others.
const hotOftener = 10

// newMeter returns a meter that calls changed when it has new figures from outside the index.
func newMeter(cfg config.Config, parts sources, d *disks, polled func(index.FS) (index.Space, bool), resting func() bool, changed func()) (_ *meter, err error) {
	m := &meter{tasks: tasks.New(), scarcity: &scarcity{of: map[index.FS]scarce{}}, hurry: newHurry(), projects: cfg.Snapshotter.Enabled() && cfg.Snapshotter.ProjectQuota}
	m.rankings = &rankings{measure: parts.measure, scarcity: m.scarcity}
	m.files = &kubeletFiles{measure: m.rankings.Measure, figures: map[index.Key]index.Figure{}}
	m.index, err = index.New(index.Options{
		ReadsPerSecond: index.UsualReads, RestingReadsPerSecond: index.UsualRestingReads,
		Short:        func(fs index.FS) bool { return m.scarcity.get(fs).near },
		Space:        d.space,
		Polled:       polled,
		Measure:      m.files.Measure,
		Written:      m.written,
		Writing:      m.tasks.Writing,
		Resting:      resting,
		HotEvery:     max(cfg.Measure.Period/hotOftener, time.Second),
		SuspectEvery: cfg.Measure.Period,
		CorePercent:  float64(cfg.Measure.MaxCorePercent),
		FirstAtOnce:  parts.firstAtOnce,
		StateFile:    parts.stateFile,
	})
	if err != nil {
		return nil, err
	}
	m.reported = newReportedUsage(parts.store, parts.usages, cfg.Snapshotter.UsageMaxAge, cfg.Measure.Period, m.index, changed)
	m.open = &openFiles{processes: m.tasks.Processes, where: d.filesystemOf}
	return m, nil
}

// written is the index's hint whether an owner has written.
func (m *meter) written(kind index.Kind, id string) (counter uint64, ok bool) {
	if kind == owners.Unpacking || kind == owners.Content {
		return m.pulls.written()
	}
	return m.tasks.Written(kind, id)
}

// LogGrew says that a container's log has grown by so many bytes. A log that floods is then measured each second.
func (o *Observer) LogGrew(podUID, container string, bytes int64) {
	o.meter.index.Grew(index.Key{Kind: owners.Pod, ID: podUID, Part: owners.ContainerLogs(container)}, bytes)
}

// Processes lists the processes of a running container.
func (o *Observer) Processes(container string) []int { return o.meter.tasks.Processes(container) }

// problemsOf lists why figures of an index are incomplete. A removed owner is no
// problem.
func problemsOf(v *index.View, now time.Time) (problems []error) {
	if v.Problem != "" {
		problems = append(problems, errors.New(v.Problem))
	}
	for _, owner := range v.Owners {
		for _, p := range owner.Parts {
			switch {
			case p.Gone:
			case p.Problem != "":
				problems = append(problems, fmt.Errorf("measure %s: %s", p.Path, p.Problem))
			case !p.Measuring.IsZero() && now.Sub(p.Measuring) > passSlow && now.Sub(p.Advanced) > passSlow:
				problems = append(problems, fmt.Errorf("the measurement of %s that began %s has not ended: it is very large, or its filesystem does not answer",
					p.Path, p.Measuring.UTC().Format("2006-01-02 15:04:05Z")))
			}
		}
	}
	return problems
}
