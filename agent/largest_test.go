package agent

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/agent/node"
	"github.com/cleave-cri/cleave/agent/view/du"
)

// TestLargestAreApart: of folders inside each other one is named, the one that says most.
func TestLargestAreApart(t *testing.T) {
	t.Parallel()
	got := mostOf(du.Report{
		Places: []du.Found{{Path: "/", Folders: []du.Held{
			{Path: "/var", Bytes: 100}, {Path: "/var/log/journal", Bytes: 60}, {Path: "/var/crash", Bytes: 35}, {Path: "/home", Bytes: 50}, {Path: "/home/a", Bytes: 20},
		}, Files: []du.Held{{Path: "/swapfile", Bytes: 10}}}},
		Open: []du.OpenFile{{Container: "rsyslogd", Name: "/var/log/syslog", PID: 7, Bytes: 40}},
	}, false)
	want := []node.KnownUsage{{Path: "/var/log/journal", Bytes: 60}, {Path: "/home", Bytes: 50}, {Path: "/var/log/syslog (deleted, open in rsyslogd, process 7)", Bytes: 40, Inodes: 1}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
