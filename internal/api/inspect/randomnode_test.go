package inspect

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/evict/decisions"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/cluster"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/internal/view"
)

// randomNode is a node with what its generator knows to be true of it.
type randomNode struct {
	state *node.State
	// hard, soft and grace are the kubelet's settings, by signal.
	hard, soft, grace map[string]string
	pressure          bool
	// lines and hardLines are by the signal of each disk's first role.
	lines, hardLines map[engine.Signal]uint64
	// writer is the UID of the pod that has grown; empty if none has.
	writer string
}

func (n *randomNode) State() *node.State { return n.state }

func (n *randomNode) FilesystemOf(string) (fsstats.Filesystem, error) {
	return fsstats.Filesystem{}, errors.New("it has no kernel")
}

func (n *randomNode) on(role fsstats.Role) fsstats.Filesystem {
	place, _ := n.state.Layout.Get(role)
	return place.Filesystem
}

// newRandomNode has one disk, a dedicated one for containerd, or a split; and sometimes a claim with a disk of its own.
func newRandomNode(r *rand.Rand, now time.Time) *randomNode {
	n := &randomNode{pressure: r.IntN(4) == 0, state: &node.State{Listed: true, MeasuredAt: now, Lines: node.LinesOf(config.Default())}}
	var disks [3]fsstats.Filesystem
	for i := range disks {
		size, inodes := uint64(20+100*i+r.IntN(100))<<30, uint64(1<<20)
		available := size / 100 * r.Uint64N(50)
		disks[i] = fsstats.Filesystem{
			Device: fsstats.Device{Major: 8, Minor: uint32(i)}, Source: fmt.Sprint("/dev/sda", i), Type: "xfs", MeasuredAt: now,
			CapacityBytes: size, AvailableBytes: available, UsedBytes: size - available, InodesTotal: &inodes, InodesFree: new(r.Uint64N(inodes)),
		}
	}
	layout := [][2]int{{0, 0}, {1, 1}, {1, 0}}[r.IntN(3)]
	n.state.Layout.Places = []fsstats.Place{
		{Role: fsstats.NodeFS, Filesystem: disks[0]}, {Role: fsstats.ImageFS, Filesystem: disks[layout[0]]},
		{Role: fsstats.ContainerFS, Filesystem: disks[layout[1]]}, {Role: fsstats.Logs, Filesystem: disks[0]}, {Role: fsstats.Volume, Filesystem: disks[2]},
	}[:4+r.IntN(2)]
	n.addKubelet(r)
	n.addPods(r, now)
	return n
}

// addKubelet chooses thresholds in 32nds of a disk, which a float32 has exactly.
func (n *randomNode) addKubelet(r *rand.Rand) {
	n.hard, n.soft, n.grace = map[string]string{}, map[string]string{}, map[string]string{}
	n.lines, n.hardLines = map[engine.Signal]uint64{}, map[engine.Signal]uint64{}
	for _, signal := range []engine.Signal{engine.NodeFSAvailable, engine.ImageFSAvailable, engine.NodeFSInodesFree, engine.ImageFSInodesFree} {
		f, first := n.on(node.RoleOf(signal)), signal
		if f.Device == n.on(fsstats.NodeFS).Device {
			first = engine.Signal(strings.Replace(string(signal), "imagefs", "nodefs", 1))
		}
		capacity := f.CapacityBytes
		if signal.Resource() == engine.Inodes {
			capacity = *f.InodesTotal
		}
		choose := func(into map[string]string) uint64 {
			parts := 1 + r.Uint64N(8)
			into[string(signal)] = []string{fmt.Sprint(capacity / 32 * parts), fmt.Sprint(float64(parts)*100/32, "%")}[r.IntN(2)]
			n.lines[first] = max(n.lines[first], capacity/32*parts)
			return capacity / 32 * parts
		}
		if r.IntN(4) > 0 {
			n.hardLines[first] = max(n.hardLines[first], choose(n.hard))
		}
		if r.IntN(3) == 0 {
			choose(n.soft)
			n.grace[string(signal)] = "1m"
		}
	}
	settings := func(values map[string]string) kubelet.Map[string] {
		m := kubelet.Map[string]{Entries: map[string]kubelet.Setting[string]{}}
		for signal, value := range values {
			m.Entries[signal] = kubelet.Setting[string]{Value: value}
		}
		return m
	}
	n.state.Kubelet = node.KubeletOn(&kubelet.Settings{
		PID: 1, EvictionHard: settings(n.hard), EvictionSoft: settings(n.soft), EvictionSoftGracePeriod: settings(n.grace),
	}, n.state.Layout)
}

// addPods adds pods with writable layers, and five minutes of history in which one of them may have written all that it has.
func (n *randomNode) addPods(r *rand.Rand, now time.Time) {
	s, layers := n.state, n.on(fsstats.ContainerFS)
	s.Accounts = map[fsstats.Device]node.Account{}
	rest := int64(layers.UsedBytes)
	for _, name := range []string{"web", "db", "cache", "build"} {
		bytes := int64(layers.UsedBytes) / 100 * (10 + r.Int64N(15))
		s.Ledger, rest = append(s.Ledger, node.Entry{
			Key: index.Key{Kind: owners.Container, ID: name}, Device: layers.Device, Class: node.ClassContainers,
			Owner: &node.Owner{Namespace: "shop", Name: name, UID: "uid-" + name}, Part: &index.PartView{Figure: &index.Figure{Bytes: bytes, Inodes: 1}},
		}), rest-bytes
		s.Workloads.Sandboxes = append(s.Workloads.Sandboxes, node.Sandbox{UID: "uid-" + name, Ready: true})
	}
	s.Accounts[layers.Device] = node.Account{UnattributedBytes: rest}
	if r.IntN(3) > 0 {
		n.writer = s.Ledger[r.IntN(len(s.Ledger))].Owner.UID
	}
	var past []history.Sample
	for ago := int64(5); ago > 0; ago-- {
		for _, d := range s.Disks() {
			sample := d.Sample(s.Holders(), now.Add(-time.Duration(ago)*time.Minute))
			for i, o := range sample.Owners {
				if unwritten := o.Bytes / 5 * ago; o.ID == n.writer {
					sample.Owners[i].Bytes, sample.Available.Bytes = o.Bytes-unwritten, sample.Available.Bytes+unwritten
				}
			}
			past = append(past, sample)
		}
	}
	s.History = history.Trend{}.With(past)
}

// inspector is that of a daemon or, with workers, that of a command.
func (n *randomNode) inspector(workers int) *Inspector {
	cfg := config.Default()
	in := New(Options{Config: cfg, Node: node.Live{Source: n, Kubernetes: cluster.New(cfg, nil, zap.NewNop())}, Log: zap.NewNop(), workers: workers})
	read := &pressureReading{value: &view.Pressure{}}
	if in.pressure.lasting = true; n.pressure {
		read.value.Since = &n.state.MeasuredAt
	}
	in.pressure.last.Store(read)
	return in
}

// decisions are those of the real controller's first pass.
func (n *randomNode) decisions() []assessment.Decision {
	stats := func(role fsstats.Role) *engine.FSStats { return node.Filesystem(n.on(role)) }
	r := record.Record{Input: engine.Input{
		Now: n.state.MeasuredAt, Layout: node.Detected(n.state.Layout),
		Summary: &engine.Summary{NodeFS: stats(fsstats.NodeFS), ImageFS: stats(fsstats.ImageFS), ContainerFS: stats(fsstats.ContainerFS)},
	}}
	r.Config, _ = control.Configure(engine.Config{Thresholds: n.state.Kubelet.Thresholds}, *r.Input.Layout, r.Input.Summary.Observe())
	r.Next, r.Decision = r.Config.Sync(engine.State{}, r.Input)
	return decisions.Of(r, control.Settings{})
}

// RoundTrip answers as an API server without the chart, and as the node's kubelet behind it.
func (n *randomNode) RoundTrip(r *http.Request) (*http.Response, error) {
	type object = map[string]any
	stats := func(role fsstats.Role) object {
		f := n.on(role)
		return object{"availableBytes": f.AvailableBytes, "capacityBytes": f.CapacityBytes, "inodes": f.InodesTotal, "inodesFree": f.InodesFree}
	}
	condition := object{"type": "DiskPressure", "status": map[bool]string{true: "True", false: "False"}[n.pressure]}
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "application/json")
	err := json.NewEncoder(w).Encode(object{
		"pods":    object{},
		"nodes":   object{"items": []object{{"metadata": object{"name": "n1"}, "status": object{"conditions": []object{condition}}}}},
		"summary": object{"node": object{"fs": stats(fsstats.NodeFS), "runtime": object{"imageFs": stats(fsstats.ImageFS), "containerFs": stats(fsstats.ContainerFS)}}},
		"configz": object{"kubeletconfig": object{"evictionHard": n.hard, "evictionSoft": n.soft, "evictionSoftGracePeriod": n.grace}},
	}[path.Base(r.URL.Path)])
	return w.Result(), err
}
