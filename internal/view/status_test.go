package view

import (
	"bytes"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/snapshotter/limits"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/usage"
)

// TestStatusText shows what an operator reads: a node with a separate image
// disk, whose log folder does not exist yet and where one layer has no figure.
func TestStatusText(t *testing.T) {
	t.Parallel()
	now := time.Unix(1_000_000, 0)
	measured := now.Add(-3 * time.Second)
	total, free := uint64(1000), uint64(600)
	root := fsstats.Filesystem{
		Device: fsstats.Device{Major: 8, Minor: 1}, Source: "/dev/sda1", Type: "ext4", Mountpoint: "/",
		CapacityBytes: 64 << 30, AvailableBytes: 40 << 30, UsedBytes: 22 << 30, InodesTotal: &total, InodesFree: &free,
	}
	images := fsstats.Filesystem{
		Device: fsstats.Device{Minor: 42}, Source: "/dev/sdb", Type: "btrfs", Mountpoint: "/images",
		CapacityBytes: 8 << 30, AvailableBytes: 5 << 30, UsedBytes: 3 << 30,
	}
	unowned, oldest := int64(300), now.Add(-time.Minute)
	s := Status{
		Version: "1.2.3", Mode: "cri", PID: 7, StartedAt: now.Add(-90 * time.Second), Listen: "unix:///c.sock",
		Runtime: RuntimeStatus{Endpoint: "unix:///r.sock", Name: "containerd", Version: "v2.4.2"},
		Layout:  fsstats.LayoutDedicated,
		Roles: []fsstats.Place{
			{Role: fsstats.NodeFS, Reported: "/var/lib/kubelet", Filesystem: root},
			{Role: fsstats.ImageFS, Reported: "/images/io.containerd.snapshotter.v1.overlayfs", Filesystem: images},
			{Role: fsstats.ContainerFS, Reported: "/images/io.containerd.snapshotter.v1.overlayfs", Filesystem: images},
			{Role: fsstats.Logs, Reported: "/var/log", Filesystem: root, Note: "/var/log/pods does not exist"},
		},
		Filesystems: []FilesystemStatus{
			{Disk: node.Disk{Filesystem: root, Roles: []fsstats.Role{fsstats.NodeFS, fsstats.Logs}, Account: node.Account{
				Classes:           []node.ClassUsage{{Class: node.ClassLogs, Bytes: 1 << 30, Inodes: 100}},
				UnattributedBytes: 21 << 30, UnattributedInodes: &unowned, ReservedBytes: 2 << 30, Oldest: &oldest, Partial: 1,
				Known: []node.KnownUsage{{Path: "/var/log/pods/lost", Bytes: 1 << 20, Inodes: 2}},
			}}},
			{Disk: node.Disk{Filesystem: images, Roles: []fsstats.Role{fsstats.ImageFS, fsstats.ContainerFS}, Account: node.Account{UnattributedBytes: -4096, Classes: []node.ClassUsage{
				{Class: node.ClassImages, Bytes: 2 << 30, Inodes: 12345}, {Class: node.ClassContainers, Bytes: 5 << 20, Inodes: 6, Unmeasured: 1},
			}}}},
		},
		Stuck: []StuckRole{{Role: fsstats.ContainerFS, Since: now.Add(-7 * time.Second), Reason: "it does not answer"}},
		Pods: []node.PodUsage{
			{Namespace: "a", Name: "small", HeldOn: []usage.Usage{{Bytes: 1 << 10}}},
			{Namespace: "b", Name: "large", HeldOn: []usage.Usage{{Bytes: 1 << 20}, {Bytes: 1 << 20}}, Kubelet: &usage.Usage{Bytes: 1 << 20}, Unknown: 1},
		},
		MeasuredAt: &measured, MeasureSeconds: 0.055, Problem: "one layer can't be read",
		Snapshotter: &SnapshotterStatus{Endpoint: "unix:///t.sock", Problems: []string{"nothing is made or deleted, image: it is not mounted: mount it"}},
		Proxy:       proxy.Counters{Calls: 12, CallsInFlight: 1, Connections: 2, Fallbacks: []proxy.Fallback{{Method: "/m", Reason: "slow", Count: 4}}},
	}
	s.Health.KubeletLogUnread = true
	s.AssessOlder(now)
	want := `None of the disks that respond is short, but on one that does not, pods may fail to start or write. Closest: /dev/sda1 (volumes, logs): 600 inodes free of 1000; no kubelet was found
STUCK  /dev/sdb (images, writable layers) does not answer, and may be full

cleave 1.2.3, mode cri, pid 7, up 1m30s
  listens on unix:///c.sock
  runtime is unix:///r.sock (containerd v2.4.2)
  12 calls, 1 in flight, 2 connections

Layout: dedicated (images and writable layers on one filesystem, the kubelet's files on another)
Inventory from 3s ago, read in 55ms.

ROLE         DEVICE  PATH
nodefs       8:1     /var/lib/kubelet
imagefs      0:42    /images/io.containerd.snapshotter.v1.overlayfs
containerfs  0:42    /images/io.containerd.snapshotter.v1.overlayfs
logs         8:1     /var/log
! figures are incomplete: one layer can't be read
! whether pods can start was not checked: the running cleave is older than this command, or has just started
! a pod that can't start may have been missed: the kubelet's log was not read in time; ask again
! containerfs: not updated for 7s: it does not answer
! split snapshotter: nothing is made or deleted, image: it is not mounted: mount it
! 4 corrections of /m failed (slow)
! logs: /var/log/pods does not exist

Device 8:1 (/dev/sda1), ext4 on /: nodefs, logs
  capacity 64.0Gi, used 22.0Gi, available 40.0Gi, inodes used 400 of 1000
    pods' logs   1.0Gi  100 inodes
      no owner  21.0Gi  300 inodes
    including /var/log/pods/lost: 1.0Mi, 2 inodes
  2.0Gi reserved for root
  figures are at most 1m0s old, 1 of them lower bounds

Device 0:42 (/dev/sdb), btrfs on /images: imagefs, containerfs
  capacity 8.0Gi, used 3.0Gi, available 5.0Gi, inodes without limit
        image layers   2.0Gi  12345 inodes
    container layers   5.0Mi      6 inodes  + 1 not measured
            no owner  -4.0Ki             -
    below zero: files share extents, or something was deleted since it was measured

LARGEST PODS  USED   THE KUBELET COUNTS
b/large       2.0Mi  1.0Mi  + 1 not measured
a/small       1.0Ki  nothing
`
	var got strings.Builder
	if err := s.WriteText(&got, now); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got.String()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestLimitsForPeople(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		status limits.Status
		want   string
	}{
		{limits.Status{}, ""},
		{limits.Status{Limited: 3, Without: 1}, "Limits: set on 3 writable layers, missing on 1\n"},
		{limits.Status{Problem: "it is not running"}, "! Limits of writable layers: it is not running\n"},
	} {
		var b bytes.Buffer
		Status{Limits: &tc.status}.writeDaemon(termtext.NewWriter(&b), time.Now())
		if got := strings.Join(regexp.MustCompile(`.*Limits.*\n`).FindAllString(b.String(), -1), ""); got != tc.want || strings.Contains(got, "%!") {
			t.Errorf("%+v is told as %q, want %q", tc.status, got, tc.want)
		}
	}
}
