package node

import (
	"slices"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/kube"
)

var noon = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

func fromAPI(pods ...*kube.Pod) kube.Snapshot {
	return kube.Snapshot{Source: kube.SourceAPIServer, AsOf: noon.Add(-time.Minute), Pods: pods}
}

func pod(uid, name string) *kube.Pod {
	return &kube.Pod{UID: uid, APIUID: uid, Namespace: "shop", Name: name, Phase: "Running"}
}

// SYN-4: active pods are ranked. Pods that can't be parsed, are known from too long ago or have no
// UID are not, and are listed.
func TestSYN4_WhoIsRanked(t *testing.T) {
	t.Parallel()
	done, odd, nameless := pod("2", "done"), pod("3", "odd"), pod("", "nameless")
	done.Phase, odd.Faults = "Failed", []string{"its request is no quantity"}
	pods, left := Pods(kube.Merge(fromAPI(pod("1", "web"), done, odd, nameless)), noon, 5*time.Minute)
	if len(pods) != 1 || pods[0].UID != "1" || len(left) != 2 {
		t.Errorf("ranked %+v, left %q", pods, left)
	}
	pods, left = Pods(kube.Merge(fromAPI(pod("1", "web"))), noon.Add(10*time.Minute), 5*time.Minute)
	if len(pods) != 0 || len(left) != 1 {
		t.Errorf("of long ago: ranked %+v, left %q", pods, left)
	}
	// RANK-10 and SYN-33: a name in a manifest protects any pod with that name.
	pods, _ = Pods(kube.Merge(fromAPI(pod("1", "etcd-n1")), kube.Snapshot{Source: kube.SourceManifests, AsOf: noon, Static: []string{"shop/etcd-n1"}}), noon, 5*time.Minute)
	if len(pods) != 1 || !pods[0].Static || !pods[0].Critical() {
		t.Errorf("a static pod by name: %+v", pods)
	}
}

// LSE-8: a missing request stays unknown and is not zero.
func TestLSE8_APodKeepsWhatItSays(t *testing.T) {
	t.Parallel()
	q, priority, grace := resource.MustParse("2Gi"), int32(7), int64(9)
	p := pod("1", "web")
	p.Owner, p.Priority, p.GraceSeconds, p.Mirror = "ReplicaSet shop/web", &priority, &grace, true
	p.Containers = []engine.Container{{Name: "app", Requests: engine.Amounts{EphemeralStorage: &q}}, {Name: "plain"}}
	p.InitContainers = []engine.Container{{Name: "proxy", Sidecar: true, Limits: engine.Amounts{EphemeralStorage: &q}}}
	p.Volumes = []engine.Volume{{Name: "cache", Kind: engine.EmptyDirDisk, SizeLimit: &q}}
	got := Pod(p, false)
	if got.UID != "1" || got.Owner != p.Owner || *got.Priority != 7 || *got.GraceSeconds != 9 || !got.Mirror || got.Static {
		t.Errorf("%+v", got)
	}
	if r := got.Containers[0].Requests.EphemeralStorage; r == nil || r.Cmp(q) != 0 {
		t.Errorf("the request is %v", r)
	}
	if c := got.Containers[1]; c.Requests.EphemeralStorage != nil || c.Limits.EphemeralStorage != nil {
		t.Errorf("%+v", c)
	}
	if c := got.InitContainers[0]; !c.Sidecar || c.Limits.EphemeralStorage == nil {
		t.Errorf("%+v", c)
	}
	if v := got.Volumes; len(v) != 1 || v[0].Kind != engine.EmptyDirDisk || v[0].SizeLimit == nil {
		t.Errorf("%+v", v)
	}
	if !Pod(p, true).Static {
		t.Error("a file makes a pod of that name, and it is not static")
	}
}

// ACC-3: dead containers don't count, but the layers that stay are listed. A missing figure stays missing.
func TestACC3_PodStats(t *testing.T) {
	t.Parallel()
	use := func(bytes int64) Ledger { return entry(imagesDevice, bytes, 1, 0) }
	got := PodStats(PodEntries{
		Containers: []ContainerEntries{
			{Name: "app", Running: true, Layer: use(5), LogFiles: use(2)},
			{Name: "dead", Layer: use(100)},
			{Name: "new", Running: true},
			{Name: "app", Layer: use(1000)},
			{Name: "init", Layer: use(20)},
		},
		Volumes: Ledger{asVolume(owners.PluginEmptyDir, use(3)), asVolume(owners.PluginEmptyDir, Ledger{{Part: &index.PartView{}}})},
	}.Usage(Sandbox{UID: "1"}))
	if got.UID != "1" || len(got.Containers) != 2 || len(got.Volumes) != 2 {
		t.Fatalf("%+v", got)
	}
	if app := got.Containers[0]; *app.RootFS.UsedBytes != 5 || *app.Logs.UsedBytes != 2 || *app.RootFS.InodesUsed != 1 || !app.RootFS.Time.Equal(noon) {
		t.Errorf("%+v", app)
	}
	if c, v := got.Containers[1], got.Volumes[1]; c.RootFS != nil || c.Logs != nil || v.Name != engine.EndedLayers || *v.UsedBytes != 120 {
		t.Errorf("%+v, %+v", c, v)
	}
	if e := got.EphemeralStorage; e == nil || *e.UsedBytes != 10 {
		t.Errorf("the pod as a whole: %+v", e)
	}
	if e := PodStats(PodEntries{}.Usage(Sandbox{})).EphemeralStorage; e != nil {
		t.Errorf("of a pod without figures: %+v", e)
	}
}

// ACC-16, T14: deleted files that are open count for the filesystem that they are on, and not for
// the usage that the kubelet reports.
func TestACC16_DeletedFilesThatAreOpenCountForTheRanking(t *testing.T) {
	t.Parallel()
	layers, logs := containersDevice, imagesDevice
	got := podStatsOn(PodEntries{Containers: []ContainerEntries{
		{Name: "app", Running: true, Layer: entry(layers, 5, 1, 0), LogFiles: entry(logs, 2, 1, 0), OpenDeleted: slices.Concat(entry(layers, 8<<30, 1, 9), entry(logs, 1<<30, 1, 9))},
		{Name: "bare", Running: true, OpenDeleted: slices.Concat(entry(logs, 7, 1, 0), entry(fsstats.Device{Major: 9}, 1<<30, 1, 0))},
		{Name: "dead", Layer: entry(layers, 100, 1, 0), OpenDeleted: entry(layers, 9, 1, 0)},
	}}.Usage(Sandbox{}), logs, layers)
	if len(got.Containers) != 2 {
		t.Fatalf("%+v", got)
	}
	app, bare := got.Containers[0], got.Containers[1]
	if *app.RootFS.UsedBytes != 8<<30+5 || *app.RootFS.InodesUsed != 2 || *app.Logs.UsedBytes != 1<<30+2 || bare.RootFS != nil || *bare.Logs.UsedBytes != 7 {
		t.Errorf("%+v", got.Containers)
	}
	if e := got.EphemeralStorage; e == nil || *e.UsedBytes != 7 {
		t.Errorf("the pod as a whole: %+v", e)
	}
}

// A pod ranks on each disk by what its eviction frees there, also by what the kubelet does not see.
func TestPodsCountWhereTheirBytesAre(t *testing.T) {
	t.Parallel()
	nodefs, containerfs, other := imagesDevice, containersDevice, fsstats.Device{Major: 9}
	for _, tc := range []struct {
		name                 string
		layer, imageVolume   fsstats.Device
		wantRootFS, wantLogs uint64
	}{
		{"both with the layers", containerfs, containerfs, 110, 1},
		{"the image's volume on nodefs", containerfs, nodefs, 10, 101},
		{"a layer from before the split", nodefs, nodefs, 0, 111},
		{"on a third disk", other, other, 0, 1},
	} {
		got := podStatsOn(PodEntries{Containers: []ContainerEntries{
			{Name: "app", Running: true, Layer: entry(tc.layer, 10, 1, 0), ImageVolumes: entry(tc.imageVolume, 100, 1, 0), LogFiles: entry(nodefs, 1, 1, 0)},
		}}.Usage(Sandbox{}), nodefs, containerfs)
		if c := got.Containers[0]; *c.RootFS.UsedBytes != tc.wantRootFS || *c.Logs.UsedBytes != tc.wantLogs || *got.EphemeralStorage.UsedBytes != 11 {
			t.Errorf("%s: %d on containerfs, %d on nodefs, %d for its limit", tc.name, *c.RootFS.UsedBytes, *c.Logs.UsedBytes, *got.EphemeralStorage.UsedBytes)
		}
	}
}

func TestLAY_WhatIsDetected(t *testing.T) {
	t.Parallel()
	dev := func(minor uint32) fsstats.Filesystem {
		return fsstats.Filesystem{Device: fsstats.Device{Major: 8, Minor: minor}}
	}
	layout := func(node, images, containers uint32) fsstats.Layout {
		return fsstats.Layout{Places: []fsstats.Place{
			{Role: fsstats.NodeFS, Filesystem: dev(node)}, {Role: fsstats.ImageFS, Filesystem: dev(images)}, {Role: fsstats.ContainerFS, Filesystem: dev(containers)},
		}}
	}
	for name, tc := range map[string]struct {
		layout fsstats.Layout
		want   engine.Layout
	}{
		"one disk":         {layout(1, 1, 1), engine.Single},
		"two disks":        {layout(1, 2, 2), engine.Dedicated},
		"images apart":     {layout(1, 2, 1), engine.Split},
		"three disks":      {layout(1, 2, 3), engine.Separate},
		"containers alone": {layout(1, 1, 3), engine.ContainersAlone},
	} {
		got := Detected(tc.layout)
		if got == nil || got.WithThirdDisk() != tc.want {
			t.Errorf("%s: %+v, want %s", name, got, tc.want)
		}
	}
	gone := layout(1, 1, 1)
	gone.Places[1].Missing = true
	if got := Detected(gone); got != nil {
		t.Errorf("with a place that is missing: %+v", got)
	}
	if got := Detected(fsstats.Layout{}); got != nil {
		t.Errorf("with no places: %+v", got)
	}
}

// SIG: uncounted inodes have no figures, and more free inodes than the total are no negative usage.
func TestFilesystem(t *testing.T) {
	t.Parallel()
	f := fsstats.Filesystem{AvailableBytes: 1, CapacityBytes: 3, UsedBytes: 2, MeasuredAt: noon}
	if got := Filesystem(f); *got.AvailableBytes != 1 || *got.CapacityBytes != 3 || *got.UsedBytes != 2 || got.Inodes != nil || got.InodesFree != nil || !got.Time.Equal(noon) {
		t.Errorf("%+v", got)
	}
	total, free := uint64(5), uint64(9)
	f.InodesTotal, f.InodesFree = &total, &free
	if got := Filesystem(f); *got.Inodes != 5 || *got.InodesFree != 9 || *got.InodesUsed != 0 {
		t.Errorf("%+v", got)
	}
}

func settings(hard map[string]string) kubelet.Settings {
	s := kubelet.Settings{EvictionHard: kubelet.Map[string]{Entries: map[string]kubelet.Setting[string]{}}}
	for signal, value := range hard {
		s.EvictionHard.Entries[signal] = kubelet.Setting[string]{Value: value}
	}
	return s
}

// Our thresholds are above the kubelet's; one that can't be is left out, so that no pod is evicted
// for it.
func TestThresholdsBesideTheKubelets(t *testing.T) {
	t.Parallel()
	one := engine.Detected{}
	theirs, err := Thresholds(settings(map[string]string{"nodefs.available": "10%", "imagefs.available": "15%"}), one.Layout())
	if err != nil {
		t.Fatal(err)
	}
	const capacity = 100 << 30
	seen := engine.Observations{}
	for _, s := range []engine.Signal{engine.NodeFSAvailable, engine.ImageFSAvailable, engine.ContainerFSAvailable} {
		seen[s] = engine.Observation{Available: 50 << 30, Capacity: capacity, Time: noon}
	}
	kubelets := engine.Config{Thresholds: theirs, TransitionPeriod: 5 * time.Minute, MaxPodGraceSeconds: 30, LimitIsolation: true}
	c, missing := control.Configure(kubelets, one, seen)
	if len(c.Thresholds) == 0 || len(missing) != 0 {
		t.Fatalf("%v, missing %v", c.Thresholds, missing)
	}
	// Only the kubelet enforces pods' own limits.
	if c.TransitionPeriod != 5*time.Minute || c.MaxPodGraceSeconds != 30 || c.LimitIsolation || c.Options != engine.Cleave() {
		t.Errorf("%+v", c)
	}
	for _, o := range c.Thresholds {
		if at := o.Value.Of(capacity); at.Value() <= capacity*15/100 {
			t.Errorf("%s begins at %d, not above the kubelet's 15%%", o, at.Value())
		}
	}
	_, missing = control.Configure(kubelets, one, engine.Observations{})
	if !slices.Contains(missing, engine.NodeFSAvailable) {
		t.Errorf("nothing is seen, and missing is %v", missing)
	}
	if _, err := Thresholds(settings(map[string]string{"nodefs.available": "many"}), one.Layout()); err == nil {
		t.Error("a threshold that is none is read")
	}
}

func TestGAP50_WhereImagesHaveBytes(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		// disks are those of nodefs, imagefs and containerfs.
		disks               [3]uint32
		class               string
		on                  uint32
		onNode, onContainer bool
	}{
		{"downloads on the kubelet's disk", [3]uint32{1, 2, 1}, ClassContent, 1, true, true},
		{"old layers on the kubelet's disk", [3]uint32{1, 2, 2}, ClassImages, 1, true, false},
		{"downloads beside writable layers", [3]uint32{1, 2, 3}, ClassContent, 3, false, true},
		{"downloads on the image disk", [3]uint32{1, 2, 1}, ClassContent, 2, false, false},
		{"only containerd's database", [3]uint32{1, 2, 1}, ClassDatabase, 1, false, false},
		{"only Docker's layers", [3]uint32{1, 2, 1}, ClassForeign, 1, false, false},
		{"one disk", [3]uint32{1, 1, 1}, ClassContent, 1, false, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			s := State{Accounts: map[fsstats.Device]Account{{Minor: tc.on}: {Classes: []ClassUsage{{Class: tc.class, Bytes: 1}}}}}
			for i, role := range []fsstats.Role{fsstats.NodeFS, fsstats.ImageFS, fsstats.ContainerFS} {
				s.Layout.Places = append(s.Layout.Places, fsstats.Place{Role: role, Filesystem: fsstats.Filesystem{Device: fsstats.Device{Minor: tc.disks[i]}}})
			}
			if d := s.Detected(); d.ImageDataOnNode != tc.onNode || d.ImageDataOnContainer != tc.onContainer {
				t.Errorf("%+v", d)
			}
		})
	}
	if d := new(State).Detected(); d != nil {
		t.Errorf("with no places: %+v", d)
	}
}
