package node

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/usage"
)

// entry is a ledger with one entry, which was measured some seconds after noon.
func entry(on fsstats.Device, bytes, inodes int64, seconds time.Duration) Ledger {
	return Ledger{{Device: on, Part: &index.PartView{Figure: &index.Figure{Bytes: bytes, Inodes: inodes, Finished: noon.Add(seconds * time.Second)}}}}
}

// asVolume makes an entry that of a volume.
func asVolume(plugin string, l Ledger) Entry {
	l[0].Key.Part = plugin + "/data"
	return l[0]
}

func TestWhatAPodUses(t *testing.T) {
	t.Parallel()
	const mib, block = 1 << 20, 4096
	node, disk, nowhere := imagesDevice, containersDevice, fsstats.Device{}
	use := func(on fsstats.Device, bytes, inodes uint64) *usage.Usage {
		return &usage.Usage{Device: strings.TrimPrefix(on.String(), nowhere.String()), Bytes: bytes, Inodes: inodes, At: noon}
	}
	at := func(u *usage.Usage, seconds time.Duration) *usage.Usage {
		u.At = noon.Add(seconds * time.Second)
		return u
	}
	cases := []struct {
		name    string
		pod     PodEntries
		kubelet *usage.Usage
		on      []usage.Usage
		held    []usage.Usage
		unknown int
	}{
		{
			name: "ACC-1: the worked example, layers on another disk",
			pod: PodEntries{
				Containers: []ContainerEntries{{Name: "c", Running: true, Layer: entry(disk, 314572800, 300, 0), LogFiles: entry(node, 20971520, 3, 0)}},
				Volumes:    Ledger{asVolume(owners.PluginEmptyDir, entry(node, 1073741824, 9, 0)), asVolume(owners.PluginConfigMap, entry(node, 8192, 2, 0))},
				EtcHosts:   entry(node, block, 1, 0),
			},
			// ACC-23: 300 + 3 + 11 + 1.
			kubelet: use(nowhere, 1409298432, 315),
			on:      []usage.Usage{*use(node, 20971520+1073741824+8192+block, 15), *use(disk, 314572800, 300)},
			held:    []usage.Usage{*use(node, 1073741824+8192, 11), *use(disk, 314572800, 300)},
		},
		{
			name: "ACC-2: a volume of another kind is held and not counted",
			pod: PodEntries{
				Containers: []ContainerEntries{{Name: "c", Running: true, Layer: entry(disk, block, 1, 0)}},
				Volumes:    Ledger{asVolume("kubernetes.io~secret", entry(node, 7*mib, 7, 0))},
			},
			kubelet: use(nowhere, block, 1),
			on:      []usage.Usage{*use(disk, block, 1)},
			held:    []usage.Usage{*use(node, 7*mib, 7), *use(disk, block, 1)},
		},
		{
			name: "ACC-3: a dead container's 5 GiB are held and not counted",
			pod: PodEntries{Containers: []ContainerEntries{
				{Name: "c", Layer: entry(disk, 5<<30, 5, 0)},
				{Name: "c", Running: true, Layer: entry(disk, block, 1, 0)},
			}},
			kubelet: use(nowhere, block, 1),
			on:      []usage.Usage{*use(disk, block, 1)},
			held:    []usage.Usage{*use(disk, 5<<30+block, 6)},
		},
		{
			name: "ACC-4: nothing runs, so there is no record",
			pod: PodEntries{
				Containers: []ContainerEntries{{Name: "c", Layer: entry(disk, 5<<30, 5, 0)}},
				Volumes:    Ledger{asVolume(owners.PluginEmptyDir, entry(node, mib, 1, 0))},
			},
			held: []usage.Usage{*use(node, mib, 1), *use(disk, 5<<30, 5)},
		},
		{
			name:    "ACC-4, ACC-8: a layer without a figure is no record either",
			pod:     PodEntries{Containers: []ContainerEntries{{Name: "c", Running: true, LogFiles: entry(node, mib, 1, 0)}}},
			unknown: 1,
		},
		{
			name: "ACC-7: the time is the latest of the parts'",
			pod: PodEntries{
				Containers: []ContainerEntries{{Name: "c", Running: true, Layer: entry(disk, 1, 1, 5), LogFiles: entry(node, 1, 1, 9)}},
				Volumes:    Ledger{asVolume(owners.PluginEmptyDir, entry(node, 1, 1, 3))},
			},
			kubelet: at(use(nowhere, 3, 3), 9),
			on:      []usage.Usage{*at(use(node, 2, 2), 9), *at(use(disk, 1, 1), 5)},
			held:    []usage.Usage{*at(use(node, 1, 1), 3), *at(use(disk, 1, 1), 5)},
		},
		{
			name: "ACC-9: two running containers of one name count their common log folder twice",
			pod: PodEntries{Containers: []ContainerEntries{
				{Name: "c", Running: true, Layer: entry(disk, block, 1, 0), LogFiles: entry(node, mib, 3, 0)},
				{Name: "c", Running: true, Layer: entry(disk, block, 1, 0), LogFiles: entry(node, mib, 3, 0)},
			}, Rest: entry(node, mib+block, 4, 0)},
			kubelet: use(nowhere, 2*mib+2*block, 8),
			on:      []usage.Usage{*use(node, 2*mib, 6), *use(disk, 2*block, 2)},
			held:    []usage.Usage{*use(node, mib+block, 4), *use(disk, 2*block, 2)},
		},
		{
			name: "ACC-10: files directly in the pod's log folder",
			pod: PodEntries{
				Containers: []ContainerEntries{{Name: "c", Running: true, Layer: entry(disk, block, 1, 0), LogFiles: entry(node, mib, 3, 0)}},
				LogFiles:   entry(node, 2*block, 2, 0),
			},
			kubelet: use(nowhere, mib+3*block, 6),
			on:      []usage.Usage{*use(node, mib+2*block, 5), *use(disk, block, 1)},
			held:    []usage.Usage{*use(disk, block, 1)},
		},
		{
			name: "ACC-16: 8 GiB deleted and open are held, where the kubelet sees none",
			pod: PodEntries{Containers: []ContainerEntries{{
				Name: "c", Running: true, Layer: entry(disk, block, 1, 0), OpenDeleted: slices.Concat(entry(disk, 8<<30, 1, 0), entry(node, mib, 1, 0)),
			}}},
			kubelet: use(nowhere, block, 1),
			on:      []usage.Usage{*use(disk, block, 1)},
			held:    []usage.Usage{*use(node, mib, 1), *use(disk, 8<<30+block, 2)},
		},
		{
			name: "figures of a broken filesystem don't wrap",
			pod: PodEntries{Containers: []ContainerEntries{
				{Name: "a", Running: true, Layer: entry(disk, math.MaxInt64, 1, 0), LogFiles: entry(disk, math.MaxInt64, 0, 0)}, {Name: "b", Running: true, Layer: entry(node, 2, 1, 0)},
			}},
			kubelet: use(nowhere, math.MaxUint64, 2),
			on:      []usage.Usage{*use(node, 2, 1), *use(disk, math.MaxUint64-1, 1)},
			held:    []usage.Usage{*use(node, 2, 1), *use(disk, math.MaxInt64, 1)},
		},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			want := PodUsage{PodEntries: tc.pod, Kubelet: tc.kubelet, KubeletOn: tc.on, HeldOn: tc.held, Unknown: tc.unknown}
			if diff := cmp.Diff(want, tc.pod.Usage(Sandbox{}), cmp.AllowUnexported(Entry{}, amount{})); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestACC5_WhichSandboxCounts(t *testing.T) {
	t.Parallel()
	s := func(id, name string, ready bool, second int64) Sandbox {
		return Sandbox{ID: id, Namespace: "n", Name: name, UID: "u" + id, Ready: ready, CreatedAt: time.Unix(second, 0)}
	}
	cases := []struct {
		name string
		all  []Sandbox
		want []string
	}{
		{"none", nil, nil},
		{"a single one in any state", []Sandbox{s("1", "a", false, 1)}, []string{"1"}},
		{"several: all that are ready", []Sandbox{s("1", "a", true, 1), s("2", "a", false, 9), s("3", "a", true, 3)}, []string{"1", "3"}},
		{"none of several is ready: the newest", []Sandbox{s("1", "a", false, 1), s("2", "a", false, 9), s("3", "a", false, 3)}, []string{"2"}},
		{"each name for itself", []Sandbox{s("2", "b", false, 1), s("1", "a", false, 1)}, []string{"1", "2"}},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			var got []string
			for _, s := range (Workloads{Sandboxes: tc.all}).current() {
				got = append(got, s.ID)
			}
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}
