package admission

import (
	"os"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
)

// entries reads "signal=value signal=value".
func entries(text string) kubelet.Map[string] {
	m := kubelet.Map[string]{Entries: map[string]kubelet.Setting[string]{}}
	for entry := range strings.FieldsSeq(text) {
		signal, value, _ := strings.Cut(entry, "=")
		m.Entries[signal] = kubelet.Setting[string]{Value: value}
	}
	return m
}

// Memory and process IDs are this machine's.
func TestPressure(t *testing.T) {
	t.Parallel()
	root := fsstats.Filesystem{Device: fsstats.Device{Major: 8}, Mountpoint: "/", CapacityBytes: 1000 << 20, AvailableBytes: 200 << 20, InodesTotal: new(uint64(1000)), InodesFree: new(uint64(100))}
	btrfs := fsstats.Filesystem{Device: fsstats.Device{Major: 9}, Mountpoint: "/images", CapacityBytes: 1000 << 20, AvailableBytes: 120 << 20}
	layout := fsstats.Layout{Places: []fsstats.Place{{Role: fsstats.NodeFS, Filesystem: root}, {Role: fsstats.ImageFS, Filesystem: btrfs}}}
	for _, tc := range []struct {
		name, hard, soft string
		cost             Cost
		want             string
	}{
		{name: "at the threshold, within the minimum reclaim", hard: "nodefs.available=200Mi"},
		{name: "below it", hard: "nodefs.available=201Mi", want: "DiskPressure at once and reject its running pods"},
		{name: "soft", soft: "nodefs.available=25%", want: "on / with `cleave prune`"},
		{name: "the larger of two", hard: "nodefs.inodesFree=110", soft: "nodefs.inodesFree=130", want: "first free more than 30 inodes on / with `cleave prune` or as `cleave status` advises;"},
		{name: "switched off", hard: "nodefs.available=100%"},
		{name: "beside an invalid one", hard: "imagefs.available=x nodefs.available=25%", want: "nodefs.available < 25%"},
		{name: "images", hard: "nodefs.available=15% imagefs.available=15%", want: "on /images"},
		{name: "containerfs is ignored", hard: "containerfs.available=90%"},
		{name: "a cost", hard: "nodefs.available=200Mi", cost: Cost{engine.EphemeralStorage, root.Device, 1}, want: "cleave needs"},
		{name: "a cost on another disk", hard: "nodefs.available=200Mi", cost: Cost{engine.EphemeralStorage, btrfs.Device, 1}},
		{name: "a cost of another resource", hard: "nodefs.available=200Mi", cost: Cost{engine.Inodes, root.Device, 1}},
		{name: "a share of unlimited inodes", hard: "imagefs.inodesFree=5%", cost: Cost{engine.Inodes, btrfs.Device, 64}},
		{name: "a number of unlimited inodes", hard: "imagefs.inodesFree=5", want: "DiskPressure"},
		{name: "enough memory and process IDs", hard: "memory.available=1 pid.available=1"},
		{name: "memory", soft: "memory.available=1Pi", want: "MemoryPressure at once and reject its running BestEffort pods"},
		{name: "process IDs", hard: "pid.available=1G", want: "process IDs by moving or stopping workloads"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			k := &kubelet.Settings{PID: os.Getpid(), EvictionHard: entries(tc.hard), EvictionSoft: entries(tc.soft), EvictionMinimumReclaim: entries("nodefs.available=10%")}
			p, err := Node{Kubelet: k, Layout: layout, Costs: []Cost{tc.cost}}.Pressure()
			if got := p.Before("restart"); err != nil || (got == "restart") != (tc.want == "") || !strings.Contains(got, tc.want) {
				t.Errorf("got %q, %v; want %q", got, err, tc.want)
			}
		})
	}
	onlyImages := fsstats.Layout{Places: layout.Places[1:]}
	if p, err := (Node{Layout: onlyImages}).Pressure(); err == nil || len(p) != 1 || !p[0].Assumed {
		t.Errorf("without settings and nodefs: %+v, %v; want the default for imagefs, and an error", p, err)
	}
}
