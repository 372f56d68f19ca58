package sim

import (
	"time"

	"github.com/cleave-cri/cleave/engine"
)

// Snapshot is the disks at one moment.
type Snapshot struct {
	// At is the time since the beginning.
	At time.Duration
	// Usage divides what is used of each of World.Filesystems.
	Usage [][]Usage
	// Kubelet and Cleave are the thresholds of each; cleave has none under the kubelet's profile.
	Kubelet, Cleave []engine.Threshold
}

// Usage is one kind of data of an owner.
type Usage struct {
	// Owner is namespace/name of a pod, "images" or "no owner".
	Owner, Kind   string
	Bytes, Inodes int64
}

// snapshots is about how many a play has, besides those at events and peaks.
const snapshots = 1000

// PlayWatched is Play that passes snapshots to watch, in order.
func PlayWatched(w *World, profile Profile, watch func(Snapshot)) (*Result, error) {
	return play(w, profile, false, &watcher{tell: watch})
}

type watcher struct {
	tell func(Snapshot)
	// next is the tick of the next snapshot; events is how many there were at the last.
	next   int64
	events int
	// peak is the newest moment since then at which a disk was fuller than ever: least, the sum of
	// what the disks had at their fullest, fell.
	peak  *Snapshot
	least int64
}

func (w *watcher) look(n *node) {
	if w == nil {
		return
	}
	least, end := int64(0), ticks(n.world.Lasts)
	for _, d := range n.disks {
		least += d.least + d.leastInodes
	}
	if n.now >= min(w.next, end) || len(n.result.Events) > w.events {
		if w.peak != nil {
			w.tell(*w.peak)
		}
		w.tell(n.snapshot())
		w.next, w.events, w.peak = n.now+max(end/snapshots, 1), len(n.result.Events), nil
	} else if least < w.least {
		w.peak = new(n.snapshot())
	}
	w.least = least
}

func (n *node) snapshot() Snapshot {
	s := Snapshot{At: n.since()}
	s.Kubelet, _ = engine.WithContainerFS(n.kubelet.config.Thresholds, n.detected(n.kubelet.decider).Layout())
	if !n.world.Kubelet.CRIO { // it does not see containerfs
		s.Kubelet = n.kubelet.config.Thresholds
	}
	if n.cleave != nil {
		s.Cleave = n.cleave.config.Thresholds
	}
	for _, d := range n.disks {
		s.Usage = append(s.Usage, n.usage(d))
	}
	return s
}

func (n *node) usage(d *disk) (out []Usage) {
	rest := Usage{"no owner", "no owner", d.used, d.inodes}
	add := func(owner, kind string, b bag) {
		for _, u := range []Usage{{owner, kind, b.bytes, b.inodes}, {owner, "deleted files, still open", b.hiddenBytes, 0}} {
			if b.on == d && (u.Bytes > 0 || u.Inodes > 0) {
				out = append(out, u)
				rest.Bytes, rest.Inodes = rest.Bytes-u.Bytes, rest.Inodes-u.Inodes
			}
		}
	}
	name := func(p *pod) string { return p.engine.Namespace + "/" + p.engine.Name }
	container := func(i *instance, kind string) {
		logs := i.log
		logs.bytes = i.logBytes()
		add(name(i.pod), kind, i.layer)
		add(name(i.pod), "pods' logs", logs)
	}
	for _, p := range n.pods {
		for i := range p.running {
			container(i, "container layers")
		}
		for i, v := range p.engine.Volumes {
			if v.Kind != engine.HostPath {
				add(name(p), "pods' volumes", *p.volumes[i])
			}
		}
	}
	for _, i := range n.dead {
		container(i, "layers of ended containers")
	}
	images, freed := bag{on: n.imagefs()}, bag{on: d}
	for _, l := range n.layers {
		images.bytes, images.inodes = images.bytes+l.bytes, images.inodes+l.inodes
	}
	for _, i := range n.images {
		images.bytes += i.partial.bytes
	}
	add("images", "image layers", images)
	freed.bytes, freed.inodes = d.onItsWay()
	add(rest.Owner, "deleted, not free yet", freed)
	return append(out, rest)
}
