package view

import (
	"testing"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/proxy/unixsock"
)

func TestRestartWarning(t *testing.T) {
	t.Parallel()
	bypassed := &PlaceStatus{Past: []unixsock.Caller{{Name: "k3s"}}}
	for _, tc := range []struct {
		available uint64
		place     *PlaceStatus
		want      int
	}{{9, bypassed, 1}, {11, bypassed, 0}, {9, nil, 0}} {
		s := Status{InPlaceOf: tc.place, Kubelet: &KubeletStatus{PID: 1, Thresholds: ThresholdsOf(assessment.DefaultThresholds()...)}, Filesystems: []FilesystemStatus{
			{Disk: node.Disk{Filesystem: fsstats.Filesystem{CapacityBytes: 100, AvailableBytes: tc.available}, Roles: []fsstats.Role{fsstats.NodeFS}}},
		}}
		s.AssessOlder(time.Now())
		if got := s.restartWarning(); len(got) != tc.want {
			t.Errorf("%+v: got %q", tc, got)
		}
	}
}
