package sizing

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/assessment/podusage"
)

const mib = 1 << 20

var start = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// decode reads YAML in which ES stands for ephemeral-storage.
func decode(t *testing.T, text string, into any) {
	t.Helper()
	if err := yaml.Unmarshal([]byte(strings.ReplaceAll(text, "ES", "ephemeral-storage")), into); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
}

// week is the usage of a container app that was observed for a week.
func week(peakMiB uint64) Usage {
	return Usage{PeakBytes: peakMiB * mib, Containers: map[string]uint64{"app": peakMiB * mib}, FirstSeen: start, LastSeen: start.AddDate(0, 0, 7), ObservedSeconds: 7 * 86400}
}

// shop has a node a with 1000Mi, and on it the Deployment web with a peak of 100Mi.
func shop(t *testing.T, template, pod string) *Cluster {
	t.Helper()
	template = cmp.Or(template, "containers: [{name: app}]")
	c := &Cluster{Usage: map[string]NodeUsage{"a": {Workloads: map[string]Usage{web: week(100)}}}}
	decode(t, fmt.Sprintf(`
nodes: [{metadata: {name: a}, status: {allocatable: {ES: 1000Mi}}}]
controllers: [{kind: Deployment, metadata: {namespace: shop, name: web}, spec: {replicas: 1, strategy: {rollingUpdate: {maxUnavailable: 25%%}}, template: {spec: {%s}}}}]
pods:
- metadata: {namespace: shop, name: web-7d4b-bbbbb, generateName: web-7d4b-, creationTimestamp: '2026-01-01T00:00:00Z',
    labels: {pod-template-hash: 7d4b}, ownerReferences: [{kind: ReplicaSet, name: web-7d4b, controller: true}]}
  spec: {nodeName: a, %s}`, template, cmp.Or(pod, template)), &loosely{c})
	return c
}

// loosely decodes as encoding/json does, whatever the case of the keys.
type loosely struct{ into any }

func (l *loosely) UnmarshalJSON(text []byte) error { return json.Unmarshal(text, l.into) }

const web = "Deployment shop/web"

func TestAdvice(t *testing.T) {
	t.Parallel()
	app := func(resources string) string { return "containers: [{name: app, resources: {" + resources + "}}]" }
	limitRange := func(item string) string {
		return "limitRanges: [{metadata: {namespace: shop}, spec: {limits: [{" + item + "}]}}]"
	}
	quota := func(hard string) string {
		return "quotas: [{metadata: {namespace: shop, name: q}, spec: {hard: {requests.ES: " + hard + "}}, status: {used: {requests.ES: 50Mi}}}]"
	}
	evicted := func(message string) string {
		return "evictions: [{metadata: {creationTimestamp: '2026-01-08T00:00:00Z'}, involvedObject: {kind: Pod, namespace: shop, name: web-7d4b-bbbbb}, message: '" + message + "'}]"
	}
	usage := func(change func(*Usage)) func(*Cluster) {
		return func(c *Cluster) { u := week(100); change(&u); c.Usage["a"].Workloads[web] = u }
	}
	// device adds an amount to the pod, and to some of its containers.
	device := func(amount string, containers ...string) func(*Cluster) {
		return func(c *Cluster) {
			var entries []string
			for _, name := range append([]string{""}, containers...) {
				entries = append(entries, fmt.Sprintf("{containerName: '%s', requests: {ES: %s}, limits: {ES: %[2]s}}", name, amount))
			}
			var pod podusage.Object
			decode(t, "status: {extraNodeAllocatableResources: ["+strings.Join(entries, ",")+"]}", &pod)
			c.Pods[0].Extra = pod.Extra
		}
	}
	pendingToo := func(c *Cluster) {
		device("200Mi", "app")(c)
		pending := podusage.Object{Pod: *c.Pods[0].DeepCopy()}
		pending.Spec.NodeName = ""
		c.Pods = append(c.Pods, pending)
	}
	kubelet := func(c *Cluster) {
		c.Usage["a"] = NodeUsage{Present: true, Workloads: map[string]Usage{"Pod shop/web-7d4b-bbbbb": {PeakBytes: mib}}}
	}
	room := func(mebibytes int64) func(*Cluster) {
		return func(c *Cluster) { u := c.Usage["a"]; u.RoomBytes = new(mebibytes * mib); c.Usage["a"] = u }
	}
	const (
		plain     = "container app request 128Mi"
		scratch   = "containers: [{name: app}], volumes: [{name: tmp, emptyDir: {sizeLimit: 100Mi}}]"
		lowNode   = "The node was low on resource: ES. Container app was using 176Ki, request is 0"
		largeNode = "nodes: [{metadata: {name: a}, status: {allocatable: {ES: 100Mi}}}, {metadata: {name: b}, spec: {taints: [{key: gpu, effect: NoSchedule}]}, status: {allocatable: {ES: 9Gi}}}]"
	)
	for _, tc := range []struct {
		name, template, pod, more string
		change                    func(*Cluster)
		addLimits                 bool
		// noPatch and note are parts of the texts.
		changes, noPatch, note, lowerBound string
	}{
		{name: "nothing is set", changes: plain},
		{name: "requests enough", template: app("requests: {ES: 100Mi}")},
		{name: "a limit is also the request", template: app("limits: {ES: 500Mi}")},
		{name: "near its limit", template: app("limits: {ES: 110Mi}"), changes: "container app request 208Mi limit 272Mi"},
		{name: "little room for a higher limit", template: app("limits: {ES: 110Mi}"), more: "elsewhere: {a: 900000000}", changes: plain + " limit 192Mi"},
		{name: "an init container's limit is the pod's", template: "containers: [{name: app}], initContainers: [{name: init, resources: {limits: {ES: 64Mi}}}]", changes: "container app request 208Mi limit 272Mi"},
		{name: "an injected limit is the pod's", pod: "containers: [{name: app}, {name: mesh, resources: {limits: {ES: 64Mi}}}]", changes: "container app request 208Mi limit 320Mi"},
		{
			name: "an injected container near its limit", pod: "containers: [{name: app}, {name: mesh, resources: {limits: {ES: 64Mi}}}]",
			change: usage(func(u *Usage) { u.Containers["mesh"] = 60 * mib }), changes: "container app request 208Mi limit 320Mi", note: "where it is injected",
		},
		{name: "a webhook's limit", pod: app("limits: {ES: 500Mi}"), changes: plain + " limit 500Mi", noPatch: "webhook"},
		{name: "a limit below the logs", template: app("limits: {ES: 20Mi}"), change: usage(func(u *Usage) { *u = week(1) }), note: "may grow to 50.0Mi"},

		{name: "a device covers the peak", change: device("200Mi", "app"), note: "add 200.0Mi to its request. "},
		{name: "a pod without a node has no device yet", change: pendingToo, note: "add 200.0Mi to its request. "},
		{name: "a device covers a part", change: device("64Mi", "app"), changes: "container app request 64Mi", note: "DRA"},
		{name: "a device keeps it from its limit", template: app("limits: {ES: 110Mi}"), change: device("64Mi", "app"), note: "and 64.0Mi to its limit"},
		{name: "near its limit with a device", template: app("limits: {ES: 46Mi}"), change: device("64Mi", "app"), changes: "container app request 144Mi limit 208Mi", note: "DRA"},
		{name: "a device that is not the container's", template: app("limits: {ES: 110Mi}"), change: device("64Mi"), changes: "container app request 144Mi limit 272Mi", note: "DRA"},
		{name: "a first limit does not rely on a device", addLimits: true, change: device("400Mi", "app"), changes: "container app request 0 limit 272Mi", note: "DRA"},
		{
			name: "a LimitRange does not see the device", template: app("limits: {ES: 46Mi}"), more: limitRange("type: Pod, max: {ES: 208Mi}"),
			change: device("64Mi", "app"), changes: "container app request 144Mi limit 208Mi", note: "DRA",
		},
		{
			name: "the scheduler sees the device", more: "elsewhere: {a: 891289600}", // 150Mi are left, and the old pod has 64Mi
			change: device("64Mi", "app"), changes: "container app request 64Mi", noPatch: "no room for a request of 128.0Mi: a has 86.0Mi left", note: "DRA",
		},

		{name: "a first limit", addLimits: true, changes: plain + " limit 272Mi"},
		{name: "with larger logs", addLimits: true, change: func(c *Cluster) { c.Usage["b"] = NodeUsage{LogBytes: LogBytes("100Mi", 4)} }, changes: plain + " limit 608Mi"},
		{name: "not while it grows", addLimits: true, change: usage(func(u *Usage) { u.Growing = true }), changes: plain, lowerBound: Growing},
		{name: "not after an hour", addLimits: true, change: usage(func(u *Usage) { u.ObservedSeconds = 3600 }), changes: plain, lowerBound: Brief},
		{name: "not if its pod is older than cleave", addLimits: true, change: usage(func(u *Usage) { u.FirstSeen = start.Add(time.Hour) }), changes: plain, lowerBound: StartNotSeen},
		{name: "not while a node is silent", addLimits: true, more: "incomplete: true", changes: plain, lowerBound: NodesMissing},
		{name: "not from present usage", addLimits: true, change: kubelet, changes: "container app request 16Mi", lowerBound: PresentUsage},
		{name: "not after an eviction", addLimits: true, more: evicted(lowNode), changes: "container app request 160Mi", lowerBound: Evicted},
		{name: "evicted long ago", change: usage(func(u *Usage) { u.EvictedAt = start }), changes: plain},
		{name: "evicted for memory", more: evicted("The node was low on resource: memory. Container app was using 9Gi, "), changes: plain},
		{
			name: "only an event has the peak", template: scratch, change: kubelet, more: evicted(`Usage of EmptyDir volume "tmp" exceeds the limit "100Mi". `),
			changes: "container app request 208Mi, emptyDir tmp sizeLimit 208Mi", lowerBound: Evicted + "," + PresentUsage,
		},
		{name: "a message without the emptyDir is no peak", template: scratch, more: evicted(lowNode), change: func(c *Cluster) { clear(c.Usage) }, note: "it was evicted"},
		{name: "the peak was on another node", change: func(c *Cluster) {
			c.Usage["b"] = NodeUsage{Workloads: map[string]Usage{web: week(200), web + "2": week(900)}}
		}, changes: "container app request 240Mi"},

		{name: "a default limit", more: limitRange("type: Container, default: {ES: 64Mi}, defaultRequest: {ES: 8Mi}"), changes: "container app request 208Mi limit 272Mi"},
		{name: "a maximum with room", more: limitRange("type: Container, default: {ES: 64Mi}, max: {ES: 150Mi}"), changes: plain + " limit 150Mi"},
		{name: "a maximum without room", more: limitRange("type: Container, default: {ES: 64Mi}, max: {ES: 64Mi}"), changes: plain + " limit 192Mi", noPatch: "at most 64Mi"},
		{name: "a pod's maximum", template: app("limits: {ES: 64Mi}"), more: limitRange("type: Pod, max: {ES: 90Mi}"), changes: plain + " limit 192Mi", noPatch: "allows a pod"},
		{name: "a ratio", template: app("limits: {ES: 64Mi}"), more: limitRange("type: Container, maxLimitRequestRatio: {ES: 1}"), changes: "container app request 272Mi limit 272Mi"},
		{name: "a quota with room", template: app("requests: {ES: 50Mi}"), more: quota("178Mi"), changes: plain},
		{name: "no quota for the surge", template: app("requests: {ES: 50Mi}"), more: quota("177Mi"), changes: plain, noPatch: "quota q"},
		{name: "unread policies", more: "policiesUnknown: true", changes: plain, noPatch: "may not list"},

		{name: "the large node is tainted", more: largeNode, changes: plain, noPatch: "would fit no node"},
		{name: "it tolerates that", template: "containers: [{name: app}], tolerations: [{key: gpu, operator: Exists}]", more: largeNode, changes: plain, note: "two peaks"},
		{name: "the node is taken", more: "elsewhere: {a: 1000000000}", changes: plain, noPatch: "no room"},
		{name: "the host has taken the disk", change: room(127), changes: plain, noPatch: "room for 0 of its 1 pods"},
		{name: "it has left enough", change: room(128), changes: plain},
		{name: "for one replica", more: "controllers: [{spec: {replicas: 2}}]", change: room(255), changes: plain, noPatch: "room for 1 of its 2 pods"},
		{name: "evicted within its request", template: app("requests: {ES: 500Mi}"), more: evicted(lowNode), change: room(400), note: "systemReserved", lowerBound: Evicted},
		{name: "a large request that does no harm", template: app("requests: {ES: 500Mi}"), change: room(400)},
		{name: "seven replicas", more: "controllers: [{spec: {replicas: 7}}]", changes: plain},
		{name: "eight replicas", more: "controllers: [{spec: {replicas: 8}}]", changes: plain, noPatch: "pod 8 of 8"},
		{
			name: "an earlier patch takes the room", more: "controllers: [{}, {kind: StatefulSet, metadata: {namespace: shop, name: db}, spec: {template: {spec: {containers: [{name: app}]}}}}]",
			change: func(c *Cluster) { c.Usage["a"].Workloads["StatefulSet shop/db"] = week(800) }, changes: plain, noPatch: "no room",
		},
		{
			name: "an earlier patch gives up headroom", more: "controllers: [{}, {kind: StatefulSet, metadata: {namespace: shop, name: db}, spec: {template: {spec: {" + app("limits: {ES: 300Mi}") + "}}}}]",
			change: func(c *Cluster) { c.Usage["a"].Workloads["StatefulSet shop/db"] = week(460) }, changes: plain,
		},

		{name: "critical", pod: "containers: [{name: app}], priority: 2000001000"},
		{name: "an operator's", more: "controllers: [{metadata: {ownerReferences: [{kind: Shop, name: main, controller: true}]}}]", changes: plain, noPatch: "Shop shop/main manages it"},
		{name: "its pool is scaled to zero", template: "containers: [{name: app}], nodeSelector: {pool: batch}", changes: plain, note: "room was not checked"},
		{
			name: "a Job", more: "controllers: [{kind: Job}]\npods: []",
			change: func(c *Cluster) { c.Usage["a"].Workloads["Job shop/web"] = week(100) }, changes: plain, noPatch: "can't be changed",
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			c := shop(t, tc.template, tc.pod)
			if decode(t, cmp.Or(tc.more, "{}"), &loosely{c}); tc.change != nil {
				tc.change(c)
			}
			all := Advise(c, Options{AddLimits: tc.addLimits, MinObserved: Typical})
			a := all[len(all)-1]
			has := func(text, part string) bool { return strings.Contains(text, part) && (text == "") == (part == "") }
			if a.Changes != tc.changes || !has(a.NoPatch, tc.noPatch) || !has(strings.Join(a.Notes, ""), tc.note) ||
				strings.Join(a.LowerBound, ",") != tc.lowerBound || (a.Patch != nil) != (tc.changes != "" && tc.noPatch == "") {
				t.Errorf("%+v", a)
			}
		})
	}
}

// Each of two patches fits the disk of node a, and an empty node b has room too. But both pods are on a, and are likely to return there.
func TestPatchesThatAddUp(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		roomMiB int64
		warns   bool
	}{
		{name: "beyond the disk", roomMiB: 239, warns: true},
		{name: "within the disk", roomMiB: 240},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			c := shop(t, "", "")
			decode(t, `
nodes: [{}, {metadata: {name: b}, status: {allocatable: {ES: 1000Mi}}}]
controllers: [{}, {kind: StatefulSet, metadata: {namespace: shop, name: db}, spec: {template: {spec: {containers: [{name: app}]}}}}]`, &loosely{c})
			var db podusage.Object
			decode(t, "{metadata: {namespace: shop, name: db-0, ownerReferences: [{kind: StatefulSet, name: db, controller: true}]}, spec: {nodeName: a, containers: [{name: app}]}}", &db)
			c.Pods = append(c.Pods, db)
			c.Usage["a"] = NodeUsage{RoomBytes: new(tc.roomMiB * mib), Workloads: map[string]Usage{web: week(120), "StatefulSet shop/db": week(80)}}

			all := Advise(c, Options{MinObserved: Typical})
			if len(all) != 2 || all[0].Name != "web" {
				t.Fatalf("want web, then db: %+v", all)
			}
			if all[0].Patch == nil || all[1].Patch == nil {
				t.Errorf("want two patches: %+v", all)
			}
			if warns := strings.Contains(strings.Join(all[0].Notes, ""), "on a, where they would add up to 240.0Mi"); warns != tc.warns {
				t.Errorf("the notes of web are %q", all[0].Notes)
			}
		})
	}
}

// randomPod returns a spec, with any mix of requests and limits.
func randomPod(r *rand.Rand) (spec corev1.PodSpec) {
	for i := range 1 + r.IntN(4) {
		c, request := corev1.Container{Name: fmt.Sprint("c", i)}, r.Int64N(4)*r.Int64N(100)*mib
		if r.IntN(2) == 0 {
			c.Resources.Requests = corev1.ResourceList{corev1.ResourceEphemeralStorage: *quantity(request)}
		}
		if r.IntN(2) == 0 {
			c.Resources.Limits = corev1.ResourceList{corev1.ResourceEphemeralStorage: *quantity(request + r.Int64N(4)*r.Int64N(400)*mib)}
		}
		if i == 0 || r.IntN(2) == 0 {
			spec.Containers = append(spec.Containers, c)
			continue
		}
		if r.IntN(2) == 0 {
			c.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
		}
		spec.InitContainers = append(spec.InitContainers, c)
	}
	spec.Volumes = []corev1.Volume{{Name: "tmp", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{SizeLimit: quantity(r.Int64N(4) * 100 * mib)}}}}
	return spec
}

// randomUsage returns a pod's usage, and whether the kubelet's rules evict a pod for that.
func randomUsage(r *rand.Rand, p *nextPod) (Usage, func(*nextPod) bool) {
	u := week(r.Uint64N(300))
	u.EmptyDirs = map[string]uint64{"tmp": u.PeakBytes}
	stats := engine.PodStats{Volumes: []engine.VolumeStats{{Name: "tmp", FSStats: engine.FSStats{UsedBytes: new(u.PeakBytes)}}}}
	for _, c := range p.lasting() {
		bytes := r.Uint64N(30) * r.Uint64N(30) * mib
		u.Containers[c.Name], u.PeakBytes = bytes, u.PeakBytes+bytes
		stats.Containers = append(stats.Containers, engine.ContainerStats{Name: c.Name, RootFS: &engine.FSStats{UsedBytes: &bytes}})
	}
	stats.EphemeralStorage = &engine.FSStats{UsedBytes: new(u.PeakBytes)}
	return u, func(p *nextPod) (evicts bool) {
		for _, l := range (engine.Config{}).LimitUses(engine.Detected{}, &p.Pod, &stats) {
			evicts = evicts || l.Used.Cmp(l.Limit) > 0
		}
		return evicts
	}
}

// After a patch, applied as the API server does, the peak is within the request and all limits, no usage is evicted that was
// not before, and there is no second patch.
func TestPatchesOnlyMakeRoom(t *testing.T) {
	t.Parallel()
	for seed := range uint64(1000) {
		r, c := rand.New(rand.NewPCG(seed, 0)), shop(t, "", "")
		template := &c.Controllers[0].Spec.Template
		c.Pods, c.Nodes, template.Spec = nil, nil, randomPod(r)
		before := nextPodOf(c.workloads()[0], nil)
		peak, evictsAtPeak := randomUsage(r, before)
		c.Usage["a"].Workloads[web] = peak
		a := Advise(c, Options{})[0]
		if a.Patch != nil {
			*template = patched(t, template, a.Patch)
		}
		after := nextPodOf(c.workloads()[0], nil)
		if evictsAtPeak(after) || after.request() < max(before.request(), bounded(peak.PeakBytes)) || after.request() != *a.Suggestion.RequestBytes {
			t.Fatalf("seed %d: %q is not enough for %+v", seed, a.Changes, peak)
		}
		for _, c := range after.containers() {
			if limit := c.Limits.EphemeralStorage; limit != nil && amount(limit) < amount(c.Requests.EphemeralStorage) {
				t.Fatalf("seed %d: %q is invalid", seed, a.Changes)
			}
		}
		for range 20 {
			if u, evicts := randomUsage(r, before); evicts(after) && !evicts(before) {
				t.Fatalf("seed %d: %q evicts at %+v", seed, a.Changes, u)
			}
		}
		if again := Advise(c, Options{})[0]; again.Changes != "" {
			t.Fatalf("seed %d: %q, and then %q", seed, a.Changes, again.Changes)
		}
	}
}

func patched(t *testing.T, template *corev1.PodTemplateSpec, patch object) corev1.PodTemplateSpec {
	t.Helper()
	var out corev1.ReplicationController // its template is where a Deployment's is
	original, errOriginal := json.Marshal(corev1.ReplicationController{Spec: corev1.ReplicationControllerSpec{Template: template}})
	text, errPatch := json.Marshal(patch)
	text, err := strategicpatch.StrategicMergePatch(original, text, out)
	if err := cmp.Or(errOriginal, errPatch, err, json.Unmarshal(text, &out)); err != nil {
		t.Fatal(err)
	}
	return *out.Spec.Template
}
