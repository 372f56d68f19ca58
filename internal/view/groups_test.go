package view

import (
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/node"
)

func TestPodGroups(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, pods, want string
		stopped          bool
		first            node.Holder
	}{
		{name: "one workload", pods: "db-0 db-1 db-2 db-proxy", want: "3 pods shop/db-*, shop/db-proxy"},
		{name: "too few", pods: "db-0 db-1", want: "shop/db-0, shop/db-1"},
		{name: "one is much larger", pods: "db-0 db-1 db-2 db-3", first: node.Holder{Bytes: 20 << 30}, want: "shop/db-0, 3 pods shop/db-*"},
		{name: "one grows", pods: "db-0 db-1 db-2 db-3", first: node.Holder{Grew: &history.Growth{Bytes: 2 << 30}}, want: "shop/db-0, 3 pods shop/db-*"},
		{name: "not known to have finished", pods: "a b c", stopped: true, want: "3 stopped pods"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			s, state, h := fullNode(time.Now()), &node.State{}, tc.first
			s.Holders = nil
			for name := range strings.FieldsSeq(tc.pods) {
				h.Namespace, h.Name, h.UID, h.Device, h.Bytes = "shop", name, name, "8:1", h.Bytes+3<<30
				s.Holders, h = append(s.Holders, h), node.Holder{}
				state.Workloads.Sandboxes = append(state.Workloads.Sandboxes, node.Sandbox{UID: name, Ready: !tc.stopped})
			}
			s.AssessOlder(time.Now())
			s.Groups = s.PodGroups(state)
			var names []string
			for _, h := range s.Named(s.Shortages()[0]) {
				names = append(names, h.Label())
			}
			if got := strings.Join(names, ", "); got != tc.want {
				t.Errorf("%s, want %s", got, tc.want)
			}
		})
	}
}

// A disk that is nearly full is described after the one that is short.
func TestSecondDiskIsNearlyFull(t *testing.T) {
	t.Parallel()
	for available, want := range map[uint64]bool{19 << 30: true, 21 << 30: false} {
		s := fullNode(time.Now())
		second := s.Filesystems[0]
		second.Device.Minor, second.Source, second.AvailableBytes = 2, "/dev/sda2", available
		s.Filesystems = append(s.Filesystems, second)
		s.AssessOlder(time.Now())
		text := strings.Join(s.Verdict(time.Now()), "\n")
		if _, after, _ := strings.Cut(text, "\nTIGHT  /dev/sda2 "); strings.Contains(after, "\nWHO    elsewhere") != want {
			t.Errorf("with %d available:\n%s", available, text)
		}
	}
}
