package incidents

import (
	"fmt"
	"time"

	"github.com/cleave-cri/cleave/engine/sim"
)

// addEvent adds one event that fills a disk.
func (m *maker) addEvent() {
	kinds := []struct {
		name  string
		share float64
		add   func(name string)
	}{
		{"rolling upgrade", 18, m.upgrade}, {"CI", 14, m.ci}, {"log flood", 8, m.logFlood}, {"steady writer", 12, m.steady},
		{"sudden writer", 10, m.sudden}, {"hostPath", 9, m.hostPath}, {"daemon", 9, m.daemon}, {"crash loop", 7, m.crashLoop},
		{"finished jobs", 6, m.finished}, {"inode eater", 5, m.inodeEater}, {"deleted and open", 2, m.deletedOpen},
	}
	weights := make([]float64, len(kinds))
	for i := range kinds {
		weights[i] = kinds[i].share
	}
	kind := kinds[m.one(weights...)]
	kind.add(fmt.Sprintf("incident-%d", len(m.kinds)))
	m.kinds = append(m.kinds, kind.name)
}

// starts is when an event begins: early enough to matter.
func (m *maker) starts() time.Duration {
	return m.within(2*time.Minute, m.w.Lasts/2)
}

// amount is how much is written, relative to the headroom of a filesystem.
func (m *maker) amount(disk int) int64 {
	return int64(m.log(0.4, 3.5) * float64(max(m.headroom[disk][0], 100*mib)))
}

// speed is the speed for writing bytes in a time, limited by the disk's.
func speed(bytes int64, in time.Duration) int64 {
	return min(int64(float64(bytes)/in.Seconds()), 400*megabyte)
}

// writer adds a new pod that writes, to its layer or a volume.
func (m *maker) writer(name string) (p *sim.Pod, to sim.Writer, disk int) {
	p = m.pod(name, "ReplicaSet "+name, m.image(name, true, m.base(), m.own(name, 120*mib, 1.2)))
	p.Starts, p.Anew, m.writers[name] = m.starts(), m.recreate(), true
	if m.happens(0.5) {
		return p, sim.Writer{To: sim.WritableLayer}, m.w.Container
	}
	return p, sim.Writer{To: sim.Volume, Volume: "data"}, m.w.Node
}

// upgrade adds a deployment that gets new versions, each with an image of its own.
func (m *maker) upgrade(name string) {
	versions, count := m.whole(1, 6), m.whole(1, 5)
	between := m.within(3*time.Minute, 20*time.Minute)
	median := max(700*mib, 0.02*float64(m.w.Filesystems[m.w.Image].CapacityBytes))
	if m.happens(0.5) {
		median = 700 * mib
	}
	at, base := m.starts(), m.base()
	keeps := m.happens(0.7)
	removed := 10 * time.Second
	for v := range versions {
		id := fmt.Sprintf("%s-v%d", name, v)
		if !keeps {
			base = layer(id+"-base", m.normal(150*mib, 0.8))
		}
		image := m.image(id, true, base, m.own(id, median, 0.9))
		for i := range count {
			p := m.pod(fmt.Sprintf("%s-%d", id, i), "ReplicaSet "+id, image)
			p.Starts, p.RemovedAfter = at, &removed
			if v < versions-1 {
				p.Containers[0].ExitsAfter = between + 30*time.Second
			}
			m.write(p, sim.Writer{To: sim.WritableLayer, AtOnceBytes: int64(m.normal(15*mib, 1.3))})
		}
		at += between
	}
}

// ci adds a series of jobs, most with an image of their own.
func (m *maker) ci(name string) {
	jobs, at := m.whole(8, 50), m.starts()
	removed := m.within(5*time.Second, time.Minute)
	between := (m.w.Lasts - at) / time.Duration(jobs)
	last := -1
	for i := range jobs {
		id := fmt.Sprintf("%s-%d", name, i)
		if last < 0 || !m.happens(0.3) {
			last = m.image(id, true, m.base(), m.own(id, 500*mib, 0.9))
		}
		m.jobs = append(m.jobs, len(m.w.Pods))
		p := m.pod(id, "", last)
		p.Starts, p.RemovedAfter = at+time.Duration(i)*between, &removed
		p.Containers[0].ExitsAfter = m.within(time.Minute, 12*time.Minute)
		m.write(p, sim.Writer{To: sim.WritableLayer, AtOnceBytes: int64(m.normal(15*mib, 1.3))})
	}
}

func (m *maker) logFlood(name string) {
	p, _, _ := m.writer(name)
	m.write(p, sim.Writer{To: sim.Log, BytesPerSecond: int64(m.log(0.5, 60) * megabyte), AtMostBytes: m.amount(m.w.Node)})
}

func (m *maker) steady(name string) {
	p, to, disk := m.writer(name)
	to.AtMostBytes = m.amount(disk)
	to.BytesPerSecond = speed(to.AtMostBytes, m.within(10*time.Minute, m.w.Lasts-p.Starts))
	m.write(p, to)
}

func (m *maker) sudden(name string) {
	p, to, disk := m.writer(name)
	to.AtMostBytes, to.BytesPerSecond = m.amount(disk), int64(m.log(50, 400)*megabyte)
	if m.happens(0.5) {
		takes := time.Duration(float64(to.AtMostBytes) / float64(to.BytesPerSecond) * float64(time.Second))
		p.Containers[0].ExitsAfter = takes + 10*time.Second
	}
	m.write(p, to)
}

// overTime spreads an amount over 5 to 80 minutes.
func (m *maker) overTime(w sim.Writer, bytes int64) sim.Writer {
	w.AtMostBytes = bytes
	w.BytesPerSecond = speed(bytes, m.within(5*time.Minute, 80*time.Minute))
	return w
}

// hostPath adds a pod that writes to the host: the data stays when the pod ends.
func (m *maker) hostPath(name string) {
	p, _, _ := m.writer(name)
	m.write(p, m.overTime(sim.Writer{To: sim.Volume, Volume: "host"}, m.amount(m.w.Node)))
}

// daemon adds a process outside of all pods that writes to any disk.
func (m *maker) daemon(name string) {
	disk := m.whole(0, len(m.w.Filesystems)-1)
	w := m.overTime(sim.Writer{}, m.amount(disk))
	w.From = m.starts()
	m.w.Host = append(m.w.Host, sim.HostWriter{Name: "daemon " + name, Filesystem: disk, Writer: w})
}

// crashLoop adds a container that leaves data behind at each restart.
func (m *maker) crashLoop(name string) {
	p, _, _ := m.writer(name)
	to := sim.Writer{To: sim.WritableLayer}
	if m.happens(0.4) {
		to = sim.Writer{To: sim.Volume, Volume: "data"}
	}
	to.AtOnceBytes = int64(m.normal(60*mib, 1.5))
	again := m.within(10*time.Second, 5*time.Minute)
	p.Containers[0].ExitsAfter, p.Containers[0].RestartsAfter = m.within(5*time.Second, 30*time.Second), &again
	m.write(p, to)
}

// finished adds jobs that have ended, and are not deleted.
func (m *maker) finished(name string) {
	jobs, at := m.whole(3, 12), m.starts()
	image := m.image(name, true, m.base(), m.own(name, 500*mib, 0.9))
	each := m.amount(m.w.Container) / int64(jobs)
	for i := range jobs {
		p := m.pod(fmt.Sprintf("%s-%d", name, i), "", image)
		m.writers[p.Spec.Name] = true
		p.Starts = at + time.Duration(i)*(m.w.Lasts-at)/time.Duration(jobs)
		runs := m.within(time.Minute, 12*time.Minute)
		p.Containers[0].ExitsAfter = runs
		m.write(p, sim.Writer{To: sim.WritableLayer, BytesPerSecond: speed(each, runs)})
	}
}

func (m *maker) inodeEater(name string) {
	p, to, disk := m.writer(name)
	free := m.headroom[disk][1]
	if m.w.Filesystems[disk].Inodes == 0 {
		free = m.w.Filesystems[disk].CapacityBytes / (16 * kib)
	}
	seconds := m.within(10*time.Minute, 60*time.Minute)
	to.InodesPerSecond = int64(m.log(0.3, 3) * float64(free) / seconds.Seconds())
	to.Until = seconds
	m.write(p, to)
}

func (m *maker) deletedOpen(name string) {
	p, to, disk := m.writer(name)
	at := time.Second
	to = m.overTime(to, m.amount(disk))
	to.UnlinksAfter = &at
	m.write(p, to)
}

// addFault adds a fault of cleave itself.
func (m *maker) addFault() {
	if !m.happens(0.25) {
		return
	}
	f := sim.Fault{Kind: sim.CleaveRestart, From: m.within(0, m.w.Lasts)}
	if m.happens(0.5) {
		f.Kind = sim.CleaveHandover
	}
	f.Until = f.From + 2*time.Second
	m.w.Faults = append(m.w.Faults, f)
}
