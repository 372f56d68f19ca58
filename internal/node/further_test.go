package node

import (
	"testing"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/kube"
)

// sameDisk has every path on one filesystem.
type sameDisk struct {
	filesystems
	now fsstats.Filesystem
}

func (d sameDisk) Locate(path string) (fsstats.Place, error) {
	return fsstats.Place{Configured: path, Path: path, Filesystem: d.now}, nil
}

// A pod can fill its hostPath and be gone between two surveys.
func TestAHostPathsDiskIsKeptByItsPresentFigures(t *testing.T) {
	t.Parallel()
	device := fsstats.Device{Major: 8, Minor: 16}
	with := func(available uint64) fsstats.Filesystem {
		return fsstats.Filesystem{Device: device, Mountpoint: "/data", CapacityBytes: 1000, AvailableBytes: available}
	}
	for _, tc := range []struct {
		before, now uint64
		kept        bool
	}{{900, 10, true}, {10, 10, true}, {10, 900, false}, {900, 900, false}} {
		sv := &surveyor{configured: config.Filesystems{MinAvailablePercent: 5}, disks: &disks{filesystems: sameDisk{now: with(tc.now)}}}
		last := &survey{host: Host{further: []fsstats.Place{{Role: fsstats.HostPath, Filesystem: with(tc.before)}}}}
		s := &survey{host: Host{Mounts: fsstats.MountTable{{Device: device, Mountpoint: "/data", Root: "/"}}}}
		furtherFinder{sv, s, last, map[fsstats.Device]bool{}}.keepShort(last.host.further)
		if kept := len(s.host.further) == 1; kept != tc.kept {
			t.Errorf("with %d available before and %d now, kept is %t", tc.before, tc.now, kept)
		}
	}
}

// The kubelet mounts a local volume for a pod that waits for its sandbox.
func TestAVolumeKeepsItsClaimWhileItsPodWaits(t *testing.T) {
	t.Parallel()
	spot := fsstats.Spot{Device: fsstats.Device{Major: 8}, Path: "/srv/db"}
	pod := &kube.Pod{Namespace: "shop", Name: "db-0", Claims: map[kube.MountPoint]string{{}: "data-db-0"}}
	for name, pinned := range map[string]bool{"the same volume": true, "another one in its folder": false} {
		s := &survey{host: Host{volumes: []*volume{{name: name, path: spot.Path, spot: spot}}}}
		furtherFinder{s: s}.keepVolumes([]*volume{{name: "the same volume", claim: "shop/data-db-0", path: spot.Path, spot: spot}})
		if s.host.pins(pod) != pinned {
			t.Errorf("%s: pinned is %t", name, !pinned)
		}
	}
}
