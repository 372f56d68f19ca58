package node

import (
	"testing"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/fsstats/writes"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/node/hoststate"
)

func TestPlacesAfterARestart(t *testing.T) {
	t.Parallel()
	mount := func(minor uint32, at, kind string) fsstats.Mount {
		return fsstats.Mount{Device: fsstats.Device{Major: 8, Minor: minor}, Mountpoint: at, Root: "/", Type: kind}
	}
	data := mount(16, "/data", "ext4")
	before := Host{
		Mounts:  fsstats.MountTable{data},
		further: []fsstats.Place{{Role: fsstats.HostPath, Filesystem: fsstats.Filesystem{Device: data.Device, Mountpoint: "/data"}}},
		volumes: []*volume{{claim: "shop/db", path: "/data/pv", spot: fsstats.Spot{Device: data.Device, Path: "/pv"}, writers: []Owner{{UID: "db"}}}},
	}
	for name, tc := range map[string]struct {
		now          fsstats.Mount
		available    uint64
		disk, volume bool
	}{
		"still short":          {data, 10, true, true},
		"no longer short":      {data, 900, false, true},
		"another disk":         {mount(32, "/data", "ext4"), 10, true, false},
		"unmounted":            {mount(0, "/", "ext4"), 10, false, false},
		"a network filesystem": {mount(16, "/data", "nfs"), 10, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			now := fsstats.Filesystem{Device: tc.now.Device, Mountpoint: tc.now.Mountpoint, CapacityBytes: 1000, AvailableBytes: tc.available}
			sv := &surveyor{
				configured: config.Filesystems{MinAvailablePercent: 5}, disks: &disks{filesystems: sameDisk{now: now}},
				host: &hostLister{}, layers: &layerCache{}, saved: &hoststate.Store{},
			}
			before.savePlaces(sv.saved)
			blind, s := &survey{}, &survey{host: Host{Mounts: fsstats.MountTable{tc.now}}}
			sv.findFurther(blind, &survey{}) // it could not read the mount table
			sv.findFurther(s, blind)
			if _, disk := (fsstats.Layout{Places: s.host.further}).Get(fsstats.HostPath); disk != tc.disk || (len(s.host.volumes) == 1) != tc.volume {
				t.Errorf("kept are %+v and %d volumes", s.host.further, len(s.host.volumes))
			}
			for _, v := range s.host.volumes {
				if v.claim != "shop/db" || len(v.writers) > 0 {
					t.Errorf("want the claim and no writer: %+v", v)
				}
			}
		})
	}
}

// A writer that is missing in the first sample would have grown from nothing.
func TestGrowthWaitsForSavedWriters(t *testing.T) {
	t.Parallel()
	disk, now := fsstats.Filesystem{Device: thirdDevice}, time.Now()
	measured := &tracker{}
	measured.entries.Store(&Ledger{})
	for name, tc := range map[string]struct {
		savedOn fsstats.Filesystem
		tracker *tracker
		waits   bool
	}{
		"no tracker yet":      {disk, nil, true},
		"not measured yet":    {disk, &tracker{}, true},
		"measured":            {disk, measured, false},
		"a disk that is gone": {fsstats.Filesystem{}, nil, false},
	} {
		var saved hoststate.Store
		saved.SetWriters(fsOf(tc.savedOn), hoststate.Writers{Folders: make([]writes.SavedFolder, 1)})
		ts := trackers{all: map[index.FS]*tracker{fsOf(disk): tc.tracker}}
		s := &State{Layout: fsstats.Layout{Places: []fsstats.Place{{Role: fsstats.NodeFS, Filesystem: disk}}}}
		s.Listed, s.MeasuredAt, s.Restoring = true, now, trackedAmong(s, ts.unrestored(saved.Saved()))
		s.Accounts = map[fsstats.Device]Account{disk.Device: {}}
		past := s.sampled(nil, now)
		if hasOwners(past["nodefs"]) == tc.waits || !hasOwners(s.sampled(past, now.Add(passSlow))["nodefs"]) {
			t.Errorf("%s: want waits %t, and never beyond %s", name, tc.waits, passSlow)
		}
	}
}

// A disk may hang while its writers are restored. Without a baseline, all that is on the next new disk
// would have grown from nothing.
func TestADiskWaitsOnlyForItsOwnSavedWriters(t *testing.T) {
	t.Parallel()
	hung, other := fsstats.Filesystem{Device: thirdDevice}, fsstats.Filesystem{Device: fsstats.Device{Major: 259}}
	s := &State{Layout: fsstats.Layout{Places: []fsstats.Place{{Role: fsstats.NodeFS, Filesystem: hung}, {Role: fsstats.ImageFS, Filesystem: other}}}, Restoring: []index.FS{fsOf(hung)}}
	s.Listed, s.MeasuredAt, s.Accounts = true, time.Now(), map[fsstats.Device]Account{hung.Device: {}, other.Device: {}}
	for id, want := range map[string]bool{"nodefs": false, "imagefs": true} {
		if got := hasOwners(s.sampled(nil, time.Now())[id]); got != want {
			t.Errorf("%s has a baseline: %t, want %t", id, got, want)
		}
	}
}

func hasOwners(samples []history.Sample) bool { return len(samples[len(samples)-1].Owners) > 0 }
