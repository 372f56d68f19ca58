// Package incidents generates random nodes on which disks run short, the same ones for the same
// seed, and measures how the kubelet alone and cleave beside it deal with them. docs/incidents.md
// has the results. The incidents do not depend on what cleave does, and must not be changed when
// tuning it.
//
// Each is a node with the thresholds of EKS, AKS, GKE, k3s or kubeadm, in any layout, and lasts 40 to 110 min. In a quarter of them
// cleave restarts without its state, or hands over. An incident has one to three causes, such as a rolling upgrade, CI jobs, a
// writer or a daemon of the host. In the set hard many writers have a request, a high priority or a disruption budget, and
// cleave's figures are 1 to 10 s old and off by up to 10 %.
//
// Writers are the pods that an incident adds to fill a disk, and every other pod is a bystander. Harm is the seconds in which
// bystanders wait to run, or run on a full disk. Each eviction adds 120 s and the run time of an evicted job, and each pod that is
// turned away adds 30 s. A few incidents make half of the harm, so it differs by up to 20 percentage points between runs of 500.
package incidents

import (
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/sim"
)

const (
	kib = 1 << 10
	mib = 1 << 20
	gib = 1 << 30
	// megabyte is the unit for speeds.
	megabyte = 1_000_000
)

// Incident is a node and what happens on it.
type Incident struct {
	World *sim.World
	// Kinds are the events, in words.
	Kinds []string
	// Platform is the platform whose thresholds the node has.
	Platform string
	// Writers has the names of the pods that are made as a cause. All others are bystanders.
	Writers map[string]bool
	// BeginsShort says that a threshold is met from the beginning.
	BeginsShort bool
}

// Set is a kind of incidents.
type Set string

// The sets.
const (
	Plain Set = "plain"
	// Hard has the incidents of Plain, with writers that are harder to find or to evict.
	Hard Set = "hard"
)

// maker generates one incident.
type maker struct {
	chance
	w     *sim.World
	kinds []string
	bases []sim.Layer
	// headroom is how much can still be written to each filesystem before a hard threshold of the
	// kubelet's is met: bytes, then inodes.
	headroom    [][2]int64
	beginsShort bool
	writers     map[string]bool
	// jobs are the numbers of the pods of CI.
	jobs []int
}

// New generates one of a seed's incidents, by its number.
func (s Set) New(seed, number uint64) Incident {
	m := &maker{chance: newChance(seed, number), w: &sim.World{}, writers: map[string]bool{}}
	m.w.Lasts = m.within(40*time.Minute, 110*time.Minute)
	platform := m.platform()
	m.disks(platform)
	m.settled()
	m.room()
	for range m.whole(1, 3) {
		m.addEvent()
	}
	m.addFault()
	if s == Hard {
		m.harden()
	}
	return Incident{World: m.w, Kinds: m.kinds, Platform: platform, Writers: m.writers, BeginsShort: m.beginsShort}
}

// platform configures the kubelet.
func (m *maker) platform() string {
	platform := []string{"EKS", "AKS", "GKE", "k3s", "kubeadm"}[m.one(25, 20, 20, 15, 20)]
	hard := map[string]string{"nodefs.available": "10%", "nodefs.inodesFree": "5%"}
	var least map[string]string
	switch platform {
	case "k3s":
		hard = map[string]string{"nodefs.available": "5%", "imagefs.available": "5%"}
		least = map[string]string{"nodefs.available": "10%", "imagefs.available": "10%"}
	case "kubeadm":
		hard["imagefs.available"], hard["imagefs.inodesFree"] = "15%", "5%"
	}
	settings := engine.Settings{Hard: hard, MinReclaim: least}
	if platform != "k3s" && m.happens(0.12) {
		settings.Soft = map[string]string{"nodefs.available": "15%"}
		settings.SoftGrace = map[string]string{"nodefs.available": []string{"1m30s", "5m"}[m.whole(0, 1)]}
	}
	thresholds, err := engine.Parse(settings)
	if err != nil {
		panic(err) // the thresholds are constants
	}
	k := &m.w.Kubelet
	k.Config = engine.Config{Thresholds: thresholds, TransitionPeriod: 5 * time.Minute, LimitIsolation: true}
	k.Images = garbage.ImagePolicy{HighPercent: 85, LowPercent: 80, MinAge: 2 * time.Minute}
	if m.happens(0.1) {
		k.Images.HighPercent, k.Images.LowPercent = 80, 70
		if m.happens(0.5) {
			k.Images.HighPercent, k.Images.LowPercent = 75, 60
		}
	}
	k.Logs = garbage.LogPolicy{MaxSizeBytes: 10 * mib, MaxFiles: 5}
	k.FirstPass, k.FirstImages = m.within(0, 10*time.Second), m.within(0, 5*time.Minute)
	m.w.Cleave.Options = engine.Cleave()
	return platform
}

// disks makes the filesystems, empty.
func (m *maker) disks(platform string) {
	sizes := map[string][2]float64{"EKS": {20, 200}, "AKS": {30, 256}, "GKE": {50, 200}, "k3s": {20, 1000}, "kubeadm": {40, 2048}}[platform]
	inodes := m.one(72, 23, 5)
	var late time.Duration
	if m.happens(0.08) {
		late = m.within(2*time.Second, 20*time.Second)
	}
	disk := func(name string) int {
		f := sim.Filesystem{Name: name, CapacityBytes: int64(m.log(sizes[0], sizes[1]) * gib), FreesAfter: late}
		switch inodes {
		case 0:
			f.Inodes = f.CapacityBytes / (16 * kib)
		case 1:
			f.Inodes = f.CapacityBytes / (2 * kib)
		}
		m.w.Filesystems = append(m.w.Filesystems, f)
		return len(m.w.Filesystems) - 1
	}
	m.w.Node = disk("root")
	switch m.one(62, 25, 8, 5) {
	case 1:
		m.w.Image = disk("images and containers")
		m.w.Container = m.w.Image
	case 2:
		m.w.Image = disk("images")
	case 3:
		m.w.Image, m.w.Container = disk("images"), disk("containers")
	}
	m.w.PullBytesPerSecond = int64(m.log(15, 250) * megabyte)
	m.w.DeleteBytesPerSecond = 2 * gib
}

// image adds an image; some layers may be shared.
func (m *maker) image(name string, absent bool, layers ...sim.Layer) int {
	m.w.Images = append(m.w.Images, sim.Image{Name: name, Layers: layers, Absent: absent})
	return len(m.w.Images) - 1
}

func layer(id string, bytes float64) sim.Layer {
	return sim.Layer{ID: id, Bytes: int64(bytes), Inodes: int64(bytes) / (40 * kib)}
}

// own is the layer that only one image has: none uses more than a twentieth of the disk, or 15 GiB.
func (m *maker) own(id string, median, sigma float64) sim.Layer {
	return layer(id, min(m.normal(median, sigma), float64(m.w.Filesystems[m.w.Image].CapacityBytes)/20, 15*gib))
}

func (m *maker) base() sim.Layer { return m.bases[m.whole(0, len(m.bases)-1)] }

// settled is what is on the node when the incident begins: deployments, their images and files,
// unused images, and unattributed files.
func (m *maker) settled() {
	for i := range m.whole(3, 7) {
		m.bases = append(m.bases, layer(fmt.Sprintf("base-%d", i), m.normal(150*mib, 0.8)))
	}
	pods := int(max(5, min(110, m.normal(18, 0.7))))
	for i := 0; pods > 0; i++ {
		count := min(pods, m.whole(1, 8))
		pods -= count
		name := fmt.Sprintf("app-%d", i)
		m.deployment(name, count, m.image(name, false, m.base(), m.own(name, 120*mib, 1.2)))
	}
	m.fill()
}

// deployment adds some identical pods.
func (m *maker) deployment(name string, count, image int) {
	recreate := m.recreate()
	var request *resource.Quantity
	if m.happens(0.25) {
		request = resource.NewQuantity(int64(m.log(100*mib, 8*gib)), resource.BinarySI)
	}
	priority := []int32{0, 1000, engine.SystemCritical}[m.one(80, 15, 5)]
	files, log := m.normal(15*mib, 1.3), m.log(10, 20_000)
	var volume float64
	if m.happens(0.15) {
		volume = m.normal(300*mib, 1.3)
	}
	limited := m.happens(0.06)
	for i := range count {
		p := m.pod(fmt.Sprintf("%s-%d", name, i), "ReplicaSet "+name, image)
		p.Anew = recreate
		c := &p.Spec.Containers[0]
		p.Spec.Priority, c.Requests.EphemeralStorage = &priority, request
		if limited {
			all := files + volume + log*m.w.Lasts.Seconds()
			c.Limits.EphemeralStorage = resource.NewQuantity(int64(4*all), resource.BinarySI)
		}
		m.write(p, sim.Writer{To: sim.WritableLayer, AtOnceBytes: int64(files), AtOnceInodes: int64(files)/(30*kib) + 1})
		m.write(p, sim.Writer{To: sim.Log, BytesPerSecond: int64(log)})
		if volume > 0 {
			m.write(p, sim.Writer{To: sim.Volume, Volume: "data", AtOnceBytes: int64(volume), AtOnceInodes: int64(volume)/(60*kib) + 1})
		}
	}
}

// recreate is when a controller recreates an evicted pod on this node: that happens for half of
// them.
func (m *maker) recreate() *time.Duration {
	if m.happens(0.5) {
		return nil
	}
	after := m.within(10*time.Second, time.Minute)
	return &after
}

// pod adds a pod of one container, with a volume of each kind.
func (m *maker) pod(name, owner string, image int) *sim.Pod {
	m.w.Pods = append(m.w.Pods, sim.Pod{
		Spec: engine.Pod{
			Name: name, Namespace: "default", Owner: owner, Containers: []engine.Container{{Name: "app"}},
			Volumes: []engine.Volume{{Name: "data", Kind: engine.EmptyDirDisk}, {Name: "host", Kind: engine.HostPath}},
		},
		Containers: []sim.Container{{Name: "app", Image: image}},
	})
	return &m.w.Pods[len(m.w.Pods)-1]
}

func (m *maker) write(p *sim.Pod, w sim.Writer) {
	p.Containers[0].Writers = append(p.Containers[0].Writers, w)
}

// taken is the usage of a filesystem with everything that the node begins with.
func (m *maker) taken(disk int) (bytes, inodes int64) {
	f := m.w.Filesystems[disk]
	bytes, inodes = f.UsedBytes, f.UsedInodes
	if disk == m.w.Image {
		seen := map[string]bool{}
		for _, i := range m.w.Images {
			for _, l := range i.Layers {
				if !i.Absent && !seen[l.ID] {
					seen[l.ID] = true
					bytes, inodes = bytes+l.Bytes, inodes+l.Inodes
				}
			}
		}
	}
	for i := range m.w.Pods {
		for _, w := range m.w.Pods[i].Containers[0].Writers {
			if to := m.w.Node; w.To == sim.WritableLayer && m.w.Container == disk || w.To != sim.WritableLayer && to == disk {
				bytes, inodes = bytes+w.AtOnceBytes, inodes+w.AtOnceInodes
			}
		}
	}
	return bytes, inodes
}

// fill fills each disk to its initial level: with unused images, data of one pod, and system files.
func (m *maker) fill() {
	one := &m.w.Pods[m.whole(0, len(m.w.Pods)-1)]
	one.Anew, one.Spec.Containers[0].Limits.EphemeralStorage = nil, nil // data that has grown for long does not come back at once, nor on this node
	for i := range m.w.Filesystems {
		f := &m.w.Filesystems[i]
		full := m.even(0.2, 0.8)
		if i == m.w.Image {
			full = m.even(0.55, 0.85)
		}
		bytes, _ := m.taken(i)
		missing := full*float64(f.CapacityBytes) - float64(bytes)
		if missing <= 0 {
			continue
		}
		if i == m.w.Image {
			rest := missing * m.even(0, 0.7)
			missing -= rest
			for n := 0; rest > 0; n++ {
				name := fmt.Sprintf("old-%d", n)
				l := m.own(name, 400*mib, 1)
				l.Bytes = min(l.Bytes, int64(rest)+1)
				rest -= float64(l.Bytes)
				old := m.image(name, false, m.base(), l)
				m.w.Images[old].UnusedFor = time.Duration(m.log(float64(10*time.Minute), float64(30*24*time.Hour)))
			}
		}
		if to := (sim.Writer{To: sim.WritableLayer}); i == m.w.Container || i == m.w.Node {
			if i == m.w.Node {
				to = sim.Writer{To: sim.Volume, Volume: "data"}
			}
			to.AtOnceBytes = int64(missing * m.even(0, 0.5))
			to.AtOnceInodes = to.AtOnceBytes / (500 * kib)
			missing -= float64(to.AtOnceBytes)
			m.write(one, to)
		}
		f.UsedBytes = int64(missing)
		f.UsedInodes = int64(missing) / (100 * kib)
	}
}

// room computes the headroom.
func (m *maker) room() {
	m.headroom = make([][2]int64, len(m.w.Filesystems))
	for i, f := range m.w.Filesystems {
		bytes, inodes := m.taken(i)
		left := [2]int64{f.CapacityBytes - bytes, f.Inodes - inodes}
		var line [2]int64
		for _, t := range m.w.Kubelet.Config.Thresholds {
			on := m.w.Node
			if t.Signal == engine.ImageFSAvailable || t.Signal == engine.ImageFSInodesFree {
				on = m.w.Image
			}
			unit, capacity := 0, f.CapacityBytes
			if t.Signal.Resource() == engine.Inodes {
				unit, capacity = 1, f.Inodes
			}
			if on != i || t.Signal.Resource() == engine.Memory || capacity == 0 {
				continue
			}
			at := t.Value.Of(capacity)
			if m.beginsShort = m.beginsShort || left[unit] < at.Value(); t.Hard() {
				line[unit] = max(line[unit], at.Value())
			}
		}
		for unit := range left {
			m.headroom[i][unit] = max(0, left[unit]-line[unit])
		}
	}
}
