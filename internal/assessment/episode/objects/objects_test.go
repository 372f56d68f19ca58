package objects

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"k8s.io/client-go/rest"

	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/kube/lease"
)

// serving is a reader of node-1 whose API server answers with what a function returns.
func serving(t *testing.T, answer func(*http.Request) string) Reader {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/v1/pods" && r.URL.Query().Get("fieldSelector") != "spec.nodeName=node-1" {
			t.Errorf("asked %s", r.URL)
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, answer(r))
	}))
	t.Cleanup(s.Close)
	api, err := lease.REST(&rest.Config{Host: s.URL})
	if err != nil {
		t.Fatal(err)
	}
	return Reader{API: api, Node: "node-1"}
}

func checkEvictions(t *testing.T, f episode.Facts, err error, want ...string) {
	t.Helper()
	var got []string
	for _, e := range f.Evictions {
		got = append(got, fmt.Sprintf("%s %s %s %s by %q, used %d", e.Pod, e.UID, e.At.UTC().Format("15:04"), e.Rule, e.By, e.Used()))
	}
	if diff := cmp.Diff(want, got); diff != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}

func TestEvictionsInTheStatus(t *testing.T) {
	t.Parallel()
	f, err := serving(t, func(r *http.Request) string {
		if r.URL.Query().Get("continue") == "" {
			return `{"metadata":{"continue":"more"},"items":[{"metadata":{"name":"runs","namespace":"shop","uid":"u4"},"status":{"phase":"Running"}}]}`
		}
		return `{"items":[
{"metadata":{"name":"web-2","namespace":"shop","uid":"u1","creationTimestamp":"2026-01-02T00:00:00Z"},"status":{"phase":"Failed","reason":"Evicted","startTime":"2026-01-02T01:00:00Z",
 "message":"The node was low on resource: ephemeral-storage. Threshold quantity: 8, available: 7.","conditions":[{"type":"DisruptionTarget", "status": "True","reason":"TerminationByKubelet","lastTransitionTime":"2026-01-02T09:14:00Z"}]}},
{"metadata":{"name":"early","namespace":"shop","uid":"u2","creationTimestamp":"2026-01-02T00:05:00Z"},"status":{"phase":"Failed","reason":"Evicted","message":"The node was low on resource: inodes. "}},
{"metadata":{"name":"limit","namespace":"shop","uid":"u5"},"status":{"phase":"Failed","reason":"Evicted","message":"Usage of EmptyDir volume \"tmp\" exceeds the limit \"1Mi\". ",
 "conditions":[{"type":"Ready","status":"False","lastTransitionTime":"2026-01-02T10:00:00Z"},{"type":"PodScheduled","status":"True","lastTransitionTime":"2026-01-02T01:00:00Z"}]}},
{"metadata":{"name":"polite","namespace":"shop","uid":"u6"},"status":{"phase":"Succeeded",
 "conditions":[{"type":"DisruptionTarget","status":"True","reason":"TerminationByKubelet","message":"The node was low on resource: inodes. ","lastTransitionTime":"2026-01-02T11:00:00Z"}]}},
{"metadata":{"name":"memory","namespace":"shop","uid":"u3"},"status":{"phase":"Failed","reason":"Evicted","message":"The node was low on resource: memory. "}},
{"metadata":{"name":"drained","namespace":"shop","uid":"u7"},"status":{"phase":"Failed","conditions":[{"type":"DisruptionTarget","status":"True","message":"by a drain"}]}},
{"metadata":{"name":"spared","namespace":"shop","uid":"u8"},"status":{"phase":"Running","conditions":[{"type":"DisruptionTarget","status":"True","message":"by a drain"}]}},
{"metadata":{"name":"crashed","namespace":"shop","uid":"u9"},"status":{"phase":"Failed"}}]}`
	}).Pods(t.Context())
	checkEvictions(t, f, err,
		`shop/web-2 u1 09:14 node-space by "the kubelet", used 0`, `shop/early u2 00:05 node-inodes by "the kubelet", used 0`,
		`shop/limit u5 10:00 volume-limit by "the kubelet", used 0`, `shop/polite u6 11:00 node-inodes by "the kubelet", used 0`,
		`shop/memory u3 00:00 memory by "the kubelet", used 0`, `shop/drained u7 00:00 unknown by "", used 0`)
}

// The kubelet calls all containers of an evicted pod terminated, also those that it never created.
func TestPodsThatNeverRan(t *testing.T) {
	t.Parallel()
	const unknown = `{"terminated":{"reason":"ContainerStatusUnknown","exitCode":137}}`
	for status, want := range map[string]bool{
		`"containerStatuses":[{"state":` + unknown + `,"lastState":{}}]`:                      true,
		`"containerStatuses":[{"state":` + unknown + `,"lastState":` + unknown + `}]`:         false,
		`"containerStatuses":[{"containerID":"containerd://1"}]`:                              false,
		`"initContainerStatuses":[{"containerID":"containerd://1"}],"containerStatuses":[{}]`: false,
	} {
		f, err := serving(t, func(*http.Request) string { return `{"items":[{"status":{` + status + `}}]}` }).Pods(t.Context())
		if err != nil || len(f.Pods) != 1 || f.Pods[0].NeverRan != want {
			t.Errorf("%s: got %+v, %v; want NeverRan %t", status, f.Pods, err, want)
		}
	}
}

func TestSpecOfADeletedPod(t *testing.T) {
	t.Parallel()
	f := serving(t, func(r *http.Request) string {
		if r.URL.Query().Get("resourceVersion") != "41" {
			return `{"type":"ERROR","object":{"message":"too old resource version: 1 (41)"}}`
		}
		return `{"type":"MODIFIED","object":{"metadata":{"name":"other"}}}
{"type":"DELETED","object":{"metadata":{"name":"web-5d-abcde","generateName":"web-5d-","namespace":"shop","uid":"u1","labels":{"pod-template-hash":"5d"},
 "ownerReferences":[{"apiVersion":"apps/v1","kind":"ReplicaSet","name":"web-5d","controller":true}],
 "annotations":{"kubernetes.io/limit-ranger":"LimitRanger plugin set: ephemeral-storage request for container app; cpu limit for container app; cpu, ephemeral-storage limit for init container mesh"}},
 "spec":{"initContainers":[{"name":"mesh","restartPolicy":"Always","resources":{"limits":{"ephemeral-storage":"1Ki"}}}],
 "containers":[{"name":"app","resources":{"requests":{"ephemeral-storage":"2k"},"limits":{"ephemeral-storage":"1e999999999"}},
  "volumeMounts":[{"name":"tmp","mountPath":"/tmp"},{"name":"logs","mountPath":"/logs","readOnly":true}]}],
 "volumes":[{"name":"tmp","emptyDir":{"sizeLimit":"5"}},{"name":"logs","hostPath":{"path":"/var/log"}}]},
 "status":{"extraNodeAllocatableResources":[{"containerName":"app","limits":{"ephemeral-storage":"7"}},
  {"containerName":"","requests":{"ephemeral-storage":"8"},"limits":{"ephemeral-storage":"9"}}]}}}`
	}).Deleted(t.Context())
	want := []episode.Pod{{
		Name: "shop/web-5d-abcde", UID: "u1", Workload: "Deployment web", Prefix: "shop/web-5d-", Deleted: true,
		Containers: []episode.Container{{Name: "mesh", Init: true, Sidecar: true, LimitBytes: 1024, Defaulted: true}, {Name: "app", RequestBytes: 2000, Extra: episode.Extra{LimitBytes: 7}}},
		Extra:      episode.Extra{RequestBytes: 8, LimitBytes: 9},
		Volumes:    []episode.Volume{{Kind: episode.EmptyDir, Name: "tmp", MountPath: "/tmp", LimitBytes: 5}},
	}}
	if diff := cmp.Diff(want, f.Pods); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestEvents(t *testing.T) {
	t.Parallel()
	event := func(in, node string) string {
		return `{"metadata":{"namespace":"` + in + `","annotations":{"starved_resource":"ephemeral-storage","offending_containers":"a,b","offending_containers_usage":"1Ki,6"}},
"involvedObject":{"namespace":"shop","name":"web","uid":"u1"},"reason":"Evicted","message":"New words.","source":{"component":"kubelet","host":"` + node + `"},"firstTimestamp":"2026-01-02T09:14:00Z"}`
	}
	f, err := serving(t, func(*http.Request) string {
		return `{"items":[` + event("shop", "node-1") + "," + event("shop", "node-2") + "," + event("stranger", "node-1") + `]}`
	}).Events(t.Context())
	checkEvictions(t, f, err, `shop/web u1 09:14 node-space by "the kubelet", used 1030`)
}

// A node that has only joined has had no DiskPressure, though that condition has a time.
func TestCondition(t *testing.T) {
	t.Parallel()
	for changed, want := range map[string]time.Time{"01": {}, "09": time.Date(2026, 1, 2, 9, 0, 0, 0, time.UTC)} {
		n, err := serving(t, func(*http.Request) string {
			return `{"status":{"conditions":[{"type":"PIDPressure","status":"False","lastTransitionTime":"2026-01-02T01:00:00Z"},
{"type":"DiskPressure","status":"False","lastTransitionTime":"2026-01-02T` + changed + `:00:00Z"}]}}`
		}).Condition(t.Context())
		if err != nil || !n.PressureUntil.Equal(want) {
			t.Errorf("changed at %s: DiskPressure until %s, want %s: %v", changed, n.PressureUntil, want, err)
		}
	}
}
