package cluster

import (
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/kube"
)

var noon = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

func fromAPI(pods ...*kube.Pod) kube.Snapshot {
	return kube.Snapshot{Source: kube.SourceAPIServer, AsOf: noon.Add(-time.Minute), Pods: pods}
}

func files(names ...string) kube.Snapshot {
	return kube.Snapshot{Source: kube.SourceManifests, AsOf: noon.Add(-time.Second), Static: names}
}

// standing is the API server's mirror of a static pod.
func standing(hash, name string) *kube.Pod {
	p := pod("m", name)
	p.StandsFor = hash
	return p
}

func pod(uid, name string) *kube.Pod {
	return &kube.Pod{UID: uid, APIUID: uid, Namespace: "shop", Name: name, Phase: "Running"}
}

// Only if the list of pods is complete may an unknown pod count as gone (CGC-4), so that its dead
// containers and logs are deleted.
func TestCGC4_WhoIsNotKnownIsGoneOnlyIfAllAreKnown(t *testing.T) {
	t.Parallel()
	problem := fromAPI(pod("1", "web"))
	problem.Problem = "left out: pod shop/odd can't be read"
	old := fromAPI(pod("1", "web"))
	old.AsOf = noon.Add(-6 * time.Minute)
	for name, tc := range map[string]struct {
		sources []kube.Snapshot
		want    bool
	}{
		"no source":                          {nil, false},
		"all well":                           {[]kube.Snapshot{fromAPI(pod("1", "web")), files()}, true},
		"the API server has not answered":    {[]kube.Snapshot{{Source: kube.SourceAPIServer}, files()}, false},
		"files have not been read":           {[]kube.Snapshot{fromAPI(pod("1", "web")), {Source: kube.SourceManifests}}, false},
		"a pod was left out":                 {[]kube.Snapshot{problem, files()}, false},
		"the API server answered long ago":   {[]kube.Snapshot{old, files()}, false},
		"the kubelet may not be asked":       {[]kube.Snapshot{fromAPI(pod("1", "web")), {Source: kube.SourceKubelet, Problem: "not allowed"}, files()}, true},
		"the kubelet alone is known":         {[]kube.Snapshot{{Source: kube.SourceKubelet, AsOf: noon, Pods: []*kube.Pod{pod("1", "web")}}}, false},
		"the kubelet beside an old server":   {[]kube.Snapshot{old, {Source: kube.SourceKubelet, AsOf: noon, Pods: []*kube.Pod{pod("1", "web")}}, files()}, false},
		"a static pod with its mirror":       {[]kube.Snapshot{fromAPI(standing("hash", "etcd-n1")), files("shop/etcd-n1")}, true},
		"another pod of a static one's name": {[]kube.Snapshot{fromAPI(pod("1", "etcd-n1")), files("shop/etcd-n1")}, false},
		"a static pod without a mirror pod":  {[]kube.Snapshot{fromAPI(pod("1", "web")), files("shop/etcd-n1")}, false},
		"a static pod of another namespace":  {[]kube.Snapshot{fromAPI(pod("1", "etcd-n1")), files("system/etcd-n1")}, false},
	} {
		var static []string
		for _, s := range tc.sources {
			static = append(static, s.Static...)
		}
		view := kube.Merge(tc.sources...)
		got := allKnown(view, static, noon, 5*time.Minute)
		if got != tc.want {
			t.Errorf("%s: complete %v, want %v", name, got, tc.want)
		}
		fates := fatesOf(view, got)
		if fates.SourcesReady != tc.want || fates.Synced != tc.want {
			t.Errorf("%s: %+v", name, fates)
		}
	}
}

// CGC-5: a pod that has ended is still in the API; a pod that is being deleted lives until its
// containers have ended.
func TestCGC5_Fates(t *testing.T) {
	t.Parallel()
	running, done, failed, leaving := pod("1", "a"), pod("2", "b"), pod("3", "c"), pod("4", "d")
	done.Phase, failed.Phase, leaving.Terminating = "Succeeded", "Failed", true
	// A pod may be the mirror of a static pod that is in no folder: that one's remains are kept.
	// This changes nothing for a known pod.
	of, ended := standing("5", "from-a-page"), standing("2", "odd")
	ended.UID = "m2"
	got := fatesOf(kube.Merge(fromAPI(running, done, failed, leaving, of, ended)), true).Fate
	want := map[string]garbage.PodFate{
		"1": garbage.Alive, "2": garbage.Ended, "3": garbage.Ended, "4": garbage.Alive, "5": garbage.Alive, "m": garbage.Alive, "m2": garbage.Alive,
	}
	for uid, fate := range want {
		if got[uid] != fate {
			t.Errorf("pod %s: %q, want %q", uid, got[uid], fate)
		}
	}
	if len(got) != len(want) {
		t.Errorf("%v", got)
	}
}

// A host that was renamed asks for the pods of a node that has none, or other ones.
func TestAListThatLacksTheRunningPodsShowsNoneAsGone(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for name, tc := range map[string]struct {
		listed, running []string
		complete        bool
	}{
		"all of them":              {[]string{"a", "b"}, []string{"a", "b"}, true},
		"one was deleted by force": {[]string{"a", "b"}, []string{"a", "b", "c"}, true},
		"nothing runs":             {nil, nil, true},
		"an empty list":            {nil, []string{"a", "b"}, false},
		"another node's":           {[]string{"x", "y"}, []string{"a"}, false},
	} {
		api := kube.Snapshot{Source: kube.SourceAPIServer, AsOf: now}
		for _, uid := range tc.listed {
			api.Pods = append(api.Pods, &kube.Pod{UID: uid, APIUID: uid, Namespace: "shop", Name: uid})
		}
		if got := allKnown(kube.Merge(ofThisNode(api, "node", tc.running)), nil, now, time.Minute); got != tc.complete {
			t.Errorf("%s: all pods are known: %t", name, got)
		}
	}
}
