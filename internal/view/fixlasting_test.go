package view

import (
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/idledisk"
)

func TestAnswersEndInARemedy(t *testing.T) {
	t.Parallel()
	class := func(name string) func(*Status) { return func(s *Status) { s.Holders[1].Parts[0].Class = name } }
	idle := func(device, mountpoint string, installs bool) func(*Status) {
		return func(s *Status) {
			s.Holders, s.Idle = s.Holders[:1], &IdleDisk{idledisk.Disk{Source: "/dev/sdb", Mountpoint: mountpoint, Bytes: 1 << 40}, device, "/var/lib/k0s/containerd", installs}
		}
	}
	fails := func(stage enospc.Stage, lacks enospc.Resource) func(*Status) {
		return func(s *Status) {
			s.Filesystems[0].AvailableBytes, s.FailingPods = 40<<30, []enospc.Failure{{Namespace: "a", Pod: "b", Container: "c", Image: "i\x1b", Stage: stage, Lacks: lacks}}
		}
	}
	for name, tc := range map[string]struct {
		change func(*Status)
		want   string
	}{
		"a layer":               {class(node.ClassContainers), "or a limit of ephemeral-storage"},
		"a critical pod":        {func(s *Status) { s.PodSpecs = map[string]fix.PodSpec{"u1": {Critical: true}} }, "limits are not enforced"},
		"an emptyDir":           {class(node.ClassVolumes), "sizeLimit"},
		"logs":                  {class(node.ClassLogs), "containerLogMaxSize"},
		"a hostPath":            {class(node.ClassHostPath), "no limit covers"},
		"an idle disk":          {idle("8:1", "/my data", true), "cleave install --images '/my data/cleave'"},
		"a distribution":        {idle("8:1", "/data", false), "move /var/lib/k0s/containerd"},
		"an unmounted disk":     {idle("8:1", "", true), "lsblk -f /dev/sdb"},
		"one for another disk":  {idle("8:2", "/data", true), "a larger disk"},
		"an install can work":   {func(s *Status) { s.Holders, s.Machine.Installs = s.Holders[:1], true }, "(`cleave install --images`)"},
		"no install can work":   {func(s *Status) { s.Holders = s.Holders[:1] }, "or mount a second disk"},
		"a pull":                {fails(enospc.Pull, enospc.Disk), "a larger disk"},
		"no keys for a sandbox": {fails(enospc.Sandbox, enospc.Keys), "sysctl kernel.keys"},
		"a crash":               {fails(enospc.Run, enospc.Disk), "kubectl logs b -n a -c c"},
		"long names": {func(s *Status) {
			s.Holders = s.Holders[2:3]
			for i := range s.Holders[0].Largest {
				path := "/srv/0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0/" + strings.Repeat(strings.Repeat("abc"[i:i+1], 64)+"/", 9) + "x"
				s.Holders[0].Largest[i] = node.KnownUsage{Path: path, Bytes: 5 << 30, Inodes: 2}
			}
		}, "enlarge the disk"},
	} {
		now := time.Now()
		s := fullNode(now)
		s.Prunable = &fix.Prunable{}
		tc.change(&s)
		s.AssessOlder(now)
		lines := s.WithFix().Verdict(now)
		if last := lines[len(lines)-1]; !strings.Contains(last, tc.want) {
			t.Errorf("%s: want %q in %s", name, tc.want, last)
		}
		for _, line := range lines {
			if regexp.MustCompile(`No disk is short|administrator|\x1b|[0-9a-f-]{32}`).MatchString(line) || utf8.RuneCountInString(line) > 200 {
				t.Errorf("%s: %s", name, line)
			}
		}
	}
}
