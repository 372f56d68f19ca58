package prune

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/reclaim/hostfiles"
	"github.com/cleave-cri/cleave/reclaim/reclaimtest"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
	"github.com/cleave-cri/cleave/snapshot/registry"
)

// randomNode is a node in memory, of which one fact may be withheld.
type randomNode struct {
	reclaim.Node
	runtimeapi.RuntimeServiceClient
	runtime  *reclaimtest.Runtime
	settings kubelet.Settings
	pods     []*kube.Pod
	fates    map[string]garbage.PodFate
	failing  reclaim.FailingPulls
	answers  map[string]registry.Answer
	// store has the CRI's namespace, and then another.
	store      inventory.Contents
	containerd inventory.Process

	withheld string
}

func pick[T any](r *rand.Rand, of ...T) T { return of[r.IntN(len(of))] }

func newRandomNode(t *testing.T, r *rand.Rand) *randomNode {
	t.Helper()
	n := &randomNode{runtime: reclaimtest.NewRuntime(), fates: map[string]garbage.PodFate{}, answers: map[string]registry.Answer{}}
	n.RuntimeServiceClient = n.runtime.Containers
	n.store = inventory.Contents{At: time.Now(), Documents: map[string]inventory.Document{}, Namespaces: []inventory.Namespace{{Name: "k8s.io"}, {Name: "moby"}}}
	n.settings.StaticPodPath.Value, n.settings.ImageGCHighPercent.Value = t.TempDir(), 85
	if r.IntN(2) == 0 {
		n.settings.ImageGCHighPercent.Value = 100
	}
	for i := range 8 {
		app := fmt.Sprint("app", i)
		name, id := n.addImage(pick(r, "a.example", "b.example"), app, r.IntN(6) > 0)
		n.answers[name] = pick(r, registry.Present, registry.Present, registry.Private, registry.NotAsked, registry.Missing, registry.Unreachable)
		switch r.IntN(12) {
		case 0:
			manifest := fmt.Appendf(nil, "kind: Pod\nmetadata: {name: %s}\nspec: {containers: [{image: %q}]}", app, name)
			if err := os.WriteFile(filepath.Join(n.settings.StaticPodPath.Value, app), manifest, 0o600); err != nil {
				t.Fatal(err)
			}
		case 1:
			n.store.Namespaces[1].Containers = append(n.store.Namespaces[1].Containers, inventory.Container{ID: app, Image: id})
		case 2:
			failing := pick(r, &n.failing.Unanswered, &n.failing.Refused)
			*failing = append(*failing, name+"-next")
		case 3, 4, 5, 6, 7:
			n.addPod(&kube.Pod{UID: app, Name: app, Images: []string{name}, Phase: pick(r, "Running", "Succeeded", "")}, id, r.IntN(3))
		}
	}
	n.addPull(r.IntN(2) == 0)
	return n
}

func (n *randomNode) addImage(host, repository string, pulled bool) (name, id string) {
	name = host + "/" + repository + ":1"
	id = n.runtime.Pull(name)
	ns, manifest := &n.store.Namespaces[0], "manifest-"+id
	ns.Blobs = append(ns.Blobs,
		inventory.Blob{Digest: manifest, Labels: map[string]string{inventory.LabelSource + host: repository, "containerd.io/gc.ref.content.config": id}},
		inventory.Blob{Digest: id, Labels: map[string]string{inventory.LabelSource + host: repository}})
	ns.Images = append(ns.Images, inventory.Record{Name: name, Target: manifest, Imported: !pulled})
	n.store.Documents[manifest], n.store.Documents[id] = inventory.Document{Config: id}, inventory.Document{}
	return name, id
}

// addPod adds a pod whose container has ended so many times. One without a phase was deleted.
func (n *randomNode) addPod(p *kube.Pod, image string, instances int) {
	if fate, exists := map[string]garbage.PodFate{"Running": garbage.Alive, "Succeeded": garbage.Ended}[p.Phase]; exists {
		n.pods, n.fates[p.UID] = append(n.pods, p), fate
	}
	for range instances {
		id := n.runtime.RunContainer(p.UID, "app", image)
		n.runtime.Exit(id)
		n.store.Namespaces[0].Containers = append(n.store.Namespaces[0].Containers, inventory.Container{ID: id, Image: image})
	}
}

// addPull adds a pull that is broken, or only slow.
func (n *randomNode) addPull(broken bool) {
	ns, began := &n.store.Namespaces[0], time.Now().Add(-time.Hour)
	ns.Ingests = []inventory.Ingest{{Ref: "layer", UpdatedAt: began}}
	ns.Leases = []inventory.Lease{{
		ID: "1-abcd", CreatedAt: began, Resources: []inventory.Resource{{Type: "ingests", ID: "layer"}},
		Labels: map[string]string{"containerd.io/gc.expire": began.Add(24 * time.Hour).Format(time.RFC3339)},
	}}
	if broken {
		n.containerd.Closed = map[inventory.Download]time.Time{{Namespace: ns.Name, Ref: "layer"}: began}
	}
}

func (n *randomNode) plan(ctx context.Context) *Plan {
	r := &reclaim.Reclaimer{
		Node: n, Store: n, Namespace: "k8s.io", Registries: n, Demand: &Demand{Node: n},
		Images:     &reclaim.Images{CRI: n.runtime.Images, Runtime: n},
		Containers: &reclaim.Containers{Runtime: n, Pods: n},
		Logs:       &reclaim.Logs{Dir: func() string { return n.settings.StaticPodPath.Value }},
		Orphans:    reclaim.Orphans{Find: n.orphans},
		UsageOf:    func(context.Context, string) []inventory.Figure { return nil },
		HostScopes: func() ([]hostfiles.Scope, error) { return nil, nil },
	}
	if n.hasPods() {
		r.FailingPulls = func() reclaim.FailingPulls { return n.failing }
	}
	return NewPlan(r.Survey(ctx), nil, Request{}, time.Now())
}

func (n *randomNode) hasPods() bool { return n.withheld != "pods" && n.withheld != "settings" }

func (*randomNode) Standalone() bool                        { return false }
func (*randomNode) WantPods(context.Context, time.Duration) {}
func (*randomNode) Forget(context.Context)                  {}

func (*randomNode) State() *node.State {
	var s node.State
	s.Workloads.Sandboxes = []node.Sandbox{{FromAPI: true}}
	return &s
}

func (n *randomNode) Settings() *kubelet.Settings {
	s := n.settings
	switch n.withheld {
	case "settings":
		return nil
	case "static pods":
		s.StaticPodPath.Value = os.DevNull + "/unreadable"
	}
	return &s
}

func (n *randomNode) Pods() kube.View {
	if !n.hasPods() {
		return kube.View{}
	}
	return kube.Merge(kube.Snapshot{Source: kube.SourceAPIServer, AsOf: time.Now(), Pods: n.pods})
}

func (n *randomNode) Fates(context.Context) (garbage.Pods, error) {
	if !n.hasPods() {
		return garbage.Pods{}, nil
	}
	complete := n.withheld != "static pods"
	return garbage.Pods{Fate: n.fates, SourcesReady: complete, Synced: complete}, nil
}

func (n *randomNode) Check(_ context.Context, names []registry.Name) map[registry.Name]registry.Answer {
	out := map[registry.Name]registry.Answer{}
	for _, name := range names {
		if !strings.HasPrefix(name.Name, n.withheld+"/") {
			out[name] = n.answers[name.Name]
		}
	}
	return out
}

func (n *randomNode) Picture(context.Context, time.Duration, func(*inventory.Picture) bool) (*inventory.Picture, error) {
	c := n.store
	switch n.withheld {
	case "store":
		return nil, snapshot.ErrUnsupported
	case "a namespace":
		c.Namespaces, c.Unread = c.Namespaces[:1], []string{"moby"}
	}
	return inventory.Build(&c, nil), nil
}

func (n *randomNode) ListContainers(ctx context.Context, r *runtimeapi.ListContainersRequest, _ ...grpc.CallOption) (*runtimeapi.ListContainersResponse, error) {
	if n.withheld == "containers" {
		return nil, context.DeadlineExceeded
	}
	return n.runtime.Containers.ListContainers(ctx, r)
}

func (n *randomNode) orphans(_ context.Context, p *inventory.Picture) (out []reclaim.Orphan, err error) {
	around := inventory.Surroundings{CRINamespace: "k8s.io", Containerd: n.containerd}
	if n.withheld == "open files" {
		around.Containerd, err = inventory.Process{}, reclaim.ErrNotJudged
	}
	for _, o := range p.Orphans(around) {
		out = append(out, reclaim.Orphan{Name: o.ID, Since: o.Since, OfPull: true})
	}
	return out, err
}
