package view

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/balance"
	"github.com/cleave-cri/cleave/kube"
)

func TestFix(t *testing.T) {
	t.Parallel()
	const (
		deletes = "kubectl delete pod thumbs -n media    # frees 31.0Gi: its logs and the files in its containers are lost; tell the owner of Deployment media/thumbs"
		asks    = "# ask the owner of Deployment media/thumbs what may go of its 31.0Gi"
	)
	images := []fix.Prune{{Device: "8:1", What: "15 unused images", Risk: finding.Safe, Amount: fix.Amount{Bytes: 10 << 30, Inodes: 500}}}
	for _, tc := range []struct {
		name   string
		change func(*Status, *kube.Pod)
		want   string
	}{
		{"a pod's own data", func(*Status, *kube.Pod) {}, deletes},
		{"a prune is enough", func(s *Status, _ *kube.Pod) { s.Prunable.Prunes = images }, "cleave prune --yes    # frees 10.0Gi: 15 unused images"},
		{"inodes", func(s *Status, _ *kube.Pod) {
			s.Prunable.Prunes, s.Filesystems[0].AvailableBytes, *s.Filesystems[0].InodesFree = images, 40<<30, 0
		}, "cleave prune --yes    # frees 500 inodes: 15 unused images"},
		{"root's reserve is used up", func(s *Status, _ *kube.Pod) {
			f := &s.Filesystems[0]
			s.Prunable.Prunes, f.Type, f.CapacityBytes, f.AvailableBytes, f.FreeBytes = images, "ext4", 90<<30, 0, 0
		}, "cleave prune --yes    # frees 10.0Gi (if the disk has a reserve for root, up to 5.0Gi refills that): 15 unused images\n       " + deletes},
		{"old containers count for both commands", func(s *Status, _ *kube.Pod) {
			s.Holders[1].Parts[0].Class, s.Prunable.Sums = node.ClassDead, []fix.Sum{{Device: "8:1", Kind: "old-containers", Amount: fix.Amount{Bytes: 5 << 30}}}
		}, deletes + "; this counts its old containers, which a prune may delete too"},
		{"no survey", func(s *Status, _ *kube.Pod) { s.Prunable = nil }, "cleave prune    # shows what can be deleted, and asks; how much is still unknown\n       " + asks},
		{"a part was not searched", func(s *Status, _ *kube.Pod) { s.Prunable.Problems = []string{"images: no answer yet"} }, "cleave prune    # shows what can be deleted, and asks; how much is unknown: images: no answer yet\n       " + asks},
		{"a late registry has images that may be enough", func(s *Status, _ *kube.Pod) {
			s.Prunable.Problems, s.Prunable.Unsure = []string{"no answer yet"}, map[string]fix.Amount{"8:1": {Bytes: 10 << 30}}
			s.Prunable.Prunes = []fix.Prune{{Device: "8:1", Include: []string{"host-logs"}, Risk: finding.Lossy, Amount: fix.Amount{Bytes: 1 << 20}}}
		}, "cleave prune    # shows what can be deleted, and asks; how much is unknown: no answer yet\n       " + asks},
		{"its images are too small to matter", func(s *Status, _ *kube.Pod) {
			s.Prunable.Problems, s.Prunable.Unsure = []string{"no answer yet"}, map[string]fix.Amount{"8:1": {Bytes: 1 << 20}}
		}, deletes + "\n       # whether more can be deleted is unknown: no answer yet"},
		{"a runtime whose images can't be judged", func(s *Status, _ *kube.Pod) {
			s.Prunable.Problems, s.RuntimeLacks = []string{"images: unsupported"}, "containerd 1.6"
		}, "cleave images    # shows which images have no container; delete those with `crictl rmi`. With this runtime cleave can't tell whether they can be pulled again\n       " + asks},
		{"a fact is missing", func(s *Status, _ *kube.Pod) { s.Filesystems[0].Unmeasured = 1 }, asks + "; whether the pod has to go is unknown: not all usage is measured yet"},
		{"a burst on a disk with room", func(s *Status, _ *kube.Pod) {
			s.Prunable.Prunes, s.Filesystems[0].AvailableBytes, s.Filesystems[0].Forecast = images, 50<<30, &history.Forecast{InSeconds: 300}
		}, ""},
		{"static", func(_ *Status, p *kube.Pod) { p.Static = true }, asks + ": it is a static pod"},
		{"critical", func(_ *Status, p *kube.Pod) { p.Priority = new(int32(engine.SystemCritical)) }, asks + ": its priority is system-critical"},
		{"unknown pod", func(_ *Status, p *kube.Pod) { p.UID = "other" }, "# ask the owner of pod media/thumbs what may go of its 31.0Gi"},
		{"hostPath", func(s *Status, _ *kube.Pod) { s.Holders[1].Parts[0].Class = node.ClassHostPath }, asks + ": the data stays if the pod is deleted"},
		{"a volume that is no emptyDir", func(s *Status, _ *kube.Pod) { s.Holders[1].Parts[0].Class = node.ClassVolumes }, asks},
		{"its claim was never mounted", func(s *Status, _ *kube.Pod) {
			s.Unmounted = []assessment.UnmountedVolume{{Name: "claim db", Owner: "media/thumbs"}}
		},
			asks + "\n       # ask the owner of claim db to back up its data before the pod is deleted or the volume is mounted: this may be the only copy"},
		{"nearly full", func(s *Status, _ *kube.Pod) { s.Filesystems[0].AvailableBytes = 16 << 30 }, asks},
		{"room enough", func(s *Status, _ *kube.Pod) { s.Prunable.Prunes, s.Filesystems[0].AvailableBytes = images, 30<<30 }, ""},
		{"only DiskPressure is left", func(s *Status, _ *kube.Pod) {
			s.Prunable, s.Pressure, s.Filesystems[0].AvailableBytes = nil, &Pressure{Since: new(time.Now())}, 30<<30
		}, ""},
		{"a bystander of etcd", func(s *Status, _ *kube.Pod) {
			s.Holders[2].Bytes, s.Holders[2].Largest = 63<<30, []node.KnownUsage{{Path: "/var/lib/etcd", Bytes: 63 << 30}}
		}, "# etcd's data in /var/lib/etcd (do not delete): `etcdctl compact` and `etcdctl defrag` shrink it"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			now := time.Now()
			s, pod := fullNode(now), &kube.Pod{UID: "u1", Namespace: "media", Name: "thumbs", Controllers: []kube.Controller{{Kind: "ReplicaSet"}, {Kind: "Deployment", Name: "thumbs"}}}
			s.Prunable, s.Filesystems[0].Balance = &fix.Prunable{}, &balance.Balance{}
			tc.change(&s, pod)
			s.AssessOlder(now)
			s.PodSpecs = fix.PodSpecs(s.Holders, kube.Merge(kube.Snapshot{Source: kube.SourceAPIServer, AsOf: now, Pods: []*kube.Pod{pod}}))
			s.Fix = slices.DeleteFunc(s.WithFix().Fix, func(step finding.Step) bool { return step.Lasting })
			if _, got, _ := strings.Cut(strings.Join(s.Verdict(now), "\n"), "\nFIX    "); got != tc.want {
				t.Errorf("got:\n%s\nwant:\n%s", got, tc.want)
			}
		})
	}
}
