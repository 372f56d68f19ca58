package cluster

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/kube"
)

// A kubelet that was reset and joined to another cluster has other pods: the first cluster's pods
// must not decide any longer which pods are gone.
func TestTheClusterFollowsTheKubelet(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "kubeconfig")
	api := httptest.NewServer(http.NotFoundHandler())
	defer api.Close()
	write := func(token int) {
		t.Helper()
		text := fmt.Sprintf("apiVersion: v1\nkind: Config\ncurrent-context: c\nclusters: [{name: c, cluster: {server: %q}}]\n"+
			"contexts: [{name: c, context: {cluster: c, user: u}}]\nusers: [{name: u, user: {token: x%d}}]\n", api.URL, token)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cfg := config.Default()
	cfg.Reclaim.Enabled = true
	k := New(cfg, nil, zap.NewNop())
	defer k.disconnect()
	var s kubelet.Settings
	s.NodeName.Value = "One"
	k.settings.Store(&s)
	connect := func(want error) *connection {
		t.Helper()
		if err := k.watch(t.Context(), nil); (err == nil) != (want == nil) {
			t.Fatalf("%v, want %v", err, want)
		}
		return k.connection.Load()
	}
	if c := connect(nil); c != nil {
		t.Fatal("a kubelet without an API server has pods there")
	}
	write(1)
	s.Kubeconfig.Value = file
	first := connect(nil)
	if first == nil || first.as.node != "one" || connect(nil) != first {
		t.Fatalf("%+v is not kept, or not of this node", first)
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	if connect(os.ErrNotExist) != first {
		t.Error("what was known is given up as soon as the file can't be read")
	}
	write(2)
	second := connect(nil)
	if second == first {
		t.Fatal("another kubeconfig, and the pods are still the first one's")
	}
	first.running.Wait() // hangs if it goes on
	s.NodeName.Value = "two"
	third := connect(nil)
	if third == second || third.as.node != "two" {
		t.Errorf("the node has another name, and the pods are those of %q", third.as.node)
	}
	s.Kubeconfig.Value = ""
	if connect(nil) != nil {
		t.Error("the kubelet has no API server any more, and its pods are known")
	}
	third.running.Wait()
}

// The kubelet's page counts only while the API server is silent; otherwise a pod that was evicted a
// moment ago would be ranked again.
func TestTheKubeletsPageStandsIn(t *testing.T) {
	t.Parallel()
	now := time.Now()
	pod := func(uid string) []*kube.Pod {
		return []*kube.Pod{{UID: uid, APIUID: uid, Namespace: "shop", Name: "web-" + uid}}
	}
	for _, tc := range []struct {
		name             string
		api, kubeletPods time.Duration // ago; below 0: never
		want             []string
	}{
		{"both are fresh", time.Minute, time.Second, []string{"api"}},
		{"the API server is silent", 3 * time.Minute, time.Second, []string{"api", "page"}},
		{"it never answered", -1, time.Second, []string{"page"}},
		{"the kubelet never answered", 3 * time.Minute, -1, []string{"api"}},
		{"both are silent", time.Hour, time.Hour, []string{"api"}},
	} {
		at := func(ago time.Duration) (t time.Time) {
			if ago >= 0 {
				t = now.Add(-ago)
			}
			return t
		}
		v := viewOf(kube.Snapshot{Source: kube.SourceAPIServer, AsOf: at(tc.api), Pods: pod("api")}, kube.Snapshot{Source: kube.SourceKubelet, AsOf: at(tc.kubeletPods), Pods: pod("page")}, kube.Snapshot{Source: kube.SourceManifests, AsOf: now}, now)
		var got []string
		for _, k := range v.All() {
			got = append(got, k.Pod.UID)
		}
		if !slices.Equal(got, tc.want) || len(v.Sources) != 3 {
			t.Errorf("%s: known are %q, want %q", tc.name, got, tc.want)
		}
	}
}

// While the API server is unknown no pod is known, and none counts as gone.
func TestCGC4_WithoutAPIServerNoPodIsGone(t *testing.T) {
	t.Parallel()
	var k Kubernetes
	if f, err := k.Fates(t.Context()); err != nil || f.SourcesReady || f.Synced || len(f.Fate) != 0 {
		t.Errorf("%+v, %v", f, err)
	}
	k.connection.Store(&connection{kubeletPods: &kube.KubeletPods{}, watch: kube.NewWatch(nil), static: kube.NewManifests(t.TempDir(), "n1", time.Second)})
	if f, err := k.Fates(t.Context()); err != nil || f.SourcesReady || f.Synced {
		t.Errorf("before the first answer: %+v, %v", f, err)
	}
}
