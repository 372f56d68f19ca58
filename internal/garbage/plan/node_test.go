package plan_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
)

// Each disk has a thousand units of space, and as many of inodes.
const capacity, unitBytes, unitInodes = 1000, 64 << 20, 1000

// units are space, then inodes.
type units [2]int64

func (u units) plus(o units) units { return units{u[0] + o[0], u[1] + o[1]} }

func (u units) stats(now time.Time) *engine.FSStats {
	return &engine.FSStats{Time: now, UsedBytes: new(uint64(u[0] * unitBytes)), InodesUsed: new(uint64(u[1] * unitInodes))}
}

// owner is garbage of a kind, a pod, or else the host.
type owner struct {
	name      string
	kind      engine.Reclaim
	pod       *engine.Pod
	volume    string // empty for a pod's writable layer
	disk      int
	has, rate units
	seconds   int // for how long it still writes
}

// randomNode has up to three disks, which its owners fill.
type randomNode struct {
	layout     engine.Detected
	disks      map[fsstats.Role]int
	thresholds []engine.Threshold
	settings   control.Settings
	spares     bool
	owners     []owner
	now        time.Time
}

var roles = []fsstats.Role{fsstats.NodeFS, fsstats.ImageFS, fsstats.ContainerFS}

func signalOf(role fsstats.Role, inodes int) engine.Signal {
	return engine.Signal(string(role) + []string{".available", ".inodesFree"}[inodes])
}

func newRandomNode(seed uint64) *randomNode {
	r := rand.New(rand.NewPCG(seed, 0))
	images, layers := r.IntN(2), r.IntN(3)
	if layers == 1 {
		layers = images
	}
	n := &randomNode{
		layout:   engine.Detected{ImageApart: images != 0, ContainerApart: layers != images, ContainerOffNode: layers != 0},
		disks:    map[fsstats.Role]int{fsstats.NodeFS: 0, fsstats.ImageFS: images, fsstats.ContainerFS: layers},
		settings: control.Settings{Evict: true, HostFiles: r.IntN(2) == 0}, spares: r.IntN(5) == 0, now: time.Unix(1e9, 0),
	}
	for _, role := range roles[:2] {
		for inodes := range 2 {
			if r.IntN(3) > 0 {
				n.thresholds = append(n.thresholds, engine.Threshold{Signal: signalOf(role, inodes), Value: engine.Value{Share: 0.1}})
			}
			if r.IntN(4) == 0 {
				n.thresholds = append(n.thresholds, engine.Threshold{Signal: signalOf(role, inodes), Value: engine.Value{Share: 0.15}, Grace: 5 * time.Second})
			}
		}
	}
	n.thresholds, _ = engine.WithContainerFS(n.thresholds, n.layout.WithThirdDisk())
	for i := range r.IntN(12) {
		o := []owner{{kind: engine.DeadContainers, disk: layers}, {kind: engine.UnusedImages, disk: images}, {kind: engine.OldLogs}, {kind: engine.HostFiles, disk: r.IntN(3)}}[r.IntN(4)]
		o.name, o.has = fmt.Sprint("item-", i), units{1 + r.Int64N(12), 1 + r.Int64N(12)}
		n.owners = append(n.owners, o)
	}
	for i := range 2 + r.IntN(4) {
		o := owner{name: fmt.Sprint("pod-", i), has: units{r.Int64N(60), r.Int64N(60)}, seconds: r.IntN(60)}
		o.rate[r.IntN(3)/2] = r.Int64N(12)
		o.pod = &engine.Pod{
			UID: o.name, Namespace: "shop", Name: o.name, Owner: fmt.Sprint("Job shop/", r.IntN(4)), Priority: new(1000 * (r.Int32N(4) / 3)), Static: r.IntN(10) == 0,
			Containers: []engine.Container{{Name: "c"}}, Volumes: []engine.Volume{{Name: "scratch", Kind: engine.EmptyDirDisk}},
		}
		if r.IntN(3) == 0 {
			o.pod.Containers[0].Requests.EphemeralStorage = resource.NewQuantity(r.Int64N(300)*unitBytes, resource.BinarySI)
		}
		switch role := roles[r.IntN(3)]; r.IntN(5) {
		case 0:
			o.pod, o.disk = nil, n.disks[role]
		case 1:
			o.volume, o.disk = engine.LastingData(signalOf(role, 0), n.layout.WithThirdDisk()), n.disks[role]
		case 2:
			o.volume = "scratch"
		default:
			o.disk = layers
		}
		n.owners = append(n.owners, o)
	}
	for disk := range 3 {
		n.owners = append(n.owners, owner{disk: disk, has: n.free(disk).plus(units{-90 - r.Int64N(120), -90 - r.Int64N(200)})})
	}
	return n
}

func (n *randomNode) diskOf(s engine.Signal) int { return n.disks[node.RoleOf(s)] }

func (n *randomNode) free(disk int) units {
	free := units{capacity, capacity}
	for _, o := range n.owners {
		if o.disk == disk {
			free = free.plus(units{-o.has[0], -o.has[1]})
		}
	}
	return free
}

// write lets a second pass.
func (n *randomNode) write() {
	n.now = n.now.Add(time.Second)
	for i := range n.owners {
		if o := &n.owners[i]; o.seconds > 0 {
			free := n.free(o.disk)
			o.has, o.seconds = o.has.plus(units{min(o.rate[0], free[0]), min(o.rate[1], free[1])}), o.seconds-1
		}
	}
}

func (n *randomNode) stats(role fsstats.Role) *engine.FSStats {
	free, all := n.free(n.disks[role]).stats(n.now), units{capacity, capacity}.stats(n.now)
	return &engine.FSStats{Time: n.now, AvailableBytes: free.UsedBytes, InodesFree: free.InodesUsed, CapacityBytes: all.UsedBytes, Inodes: all.InodesUsed}
}

func (n *randomNode) observe() control.Observed {
	in := engine.Input{Now: n.now, Layout: &n.layout, Summary: &engine.Summary{NodeFS: n.stats(roles[0]), ImageFS: n.stats(roles[1]), ContainerFS: n.stats(roles[2])}}
	var host [3]units
	for _, o := range n.owners {
		if o.pod != nil {
			stats := engine.PodStats{UID: o.name, Containers: []engine.ContainerStats{{Name: "c", RootFS: o.has.stats(n.now)}}}
			if o.volume != "" {
				stats = engine.PodStats{UID: o.name, Volumes: []engine.VolumeStats{{Name: o.volume, FSStats: *o.has.stats(n.now)}}}
			}
			in.Pods, in.Summary.Pods = append(in.Pods, *o.pod), append(in.Summary.Pods, stats)
		} else if o.kind == "" || o.kind == engine.HostFiles {
			host[o.disk] = host[o.disk].plus(o.has)
		}
	}
	for _, role := range roles {
		for inodes, unit := range []int64{unitBytes, unitInodes} {
			in.Unattributed = append(in.Unattributed, engine.Unattributed{Signal: signalOf(role, inodes), Bytes: host[n.disks[role]][inodes] * unit})
		}
	}
	config, _ := control.Configure(engine.Config{Thresholds: n.thresholds, TransitionPeriod: time.Minute}, n.layout, in.Summary.Observe())
	config.SpareLastingData = n.spares
	return control.Observed{Input: in, Config: config, Images: garbage.ImagePolicy{HighPercent: 100}, KubeletWaits: true, Wait: &control.Wait{}}
}

// list picks garbage for a target, and none for a routine collection.
func (n *randomNode) list(t control.Target) record.Step {
	step := record.Step{Kind: t.Kind}
	for _, o := range n.owners {
		if o.kind == t.Kind && o.disk == n.diskOf(t.Signal) && t.NeedBytes > 0 && t.Urgency != control.Routine {
			step.Items = append(step.Items, record.Item{ID: o.name, ExpectedBytes: new(o.has[0] * unitBytes)})
			t.NeedBytes -= o.has[0] * unitBytes
		}
	}
	return step
}

// remove deletes garbage or ends a pod, whose lasting data passes to the host.
func (n *randomNode) remove(name string) owner {
	i := slices.IndexFunc(n.owners, func(o owner) bool { return o.name == name })
	o := n.owners[i]
	n.owners[i] = owner{}
	if _, lasts := engine.LastingOn(o.volume); lasts {
		n.owners[i] = owner{disk: o.disk, has: o.has}
	}
	return o
}

// filesystem is a disk as the status has it; without roles if the node does not use it.
func (n *randomNode) filesystem(disk int) (f view.FilesystemStatus) {
	for _, role := range roles {
		if s := n.stats(role); n.disks[role] == disk {
			f.Roles = append(f.Roles, role)
			f.AvailableBytes, f.CapacityBytes, f.InodesFree, f.InodesTotal = *s.AvailableBytes, *s.CapacityBytes, s.InodesFree, s.Inodes
		}
	}
	return f
}
