package fleet

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/internal/garbage/prune"
	"github.com/cleave-cri/cleave/kubectl"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// shopClaims are local-path's two kinds of volumes, and one made by hand.
const shopClaims = `---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: rows}, spec: {storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: files, annotations: {volumeType: local}},
  spec: {storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: manual}, spec: {accessModes: [ReadWriteOnce], capacity: {storage: 2Gi}, hostPath: {path: /opt/manual/pv_manual, type: DirectoryOrCreate}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: manual}, spec: {volumeName: manual, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
`

// shopPod is the manifest of a pod that is ready once it has run a script. container and spec are further fields.
func shopPod(name, script, container, spec string) string {
	return fmt.Sprintf("---\n{apiVersion: v1, kind: Pod, metadata: {name: %s, labels: {app: %[1]s}}, spec: {terminationGracePeriodSeconds: 1, containers: [{name: app, image: %q, "+
		"command: [sh, -ec, %q], startupProbe: {exec: {command: [ls, /done]}, periodSeconds: 1, timeoutSeconds: 10, failureThreshold: 300}, %s}], %s}}\n",
		name, kubeadm.Busybox, "fill() { dd if=/dev/zero of=$1 bs=1M count=$2 2>/dev/null; }; "+script+"; touch /done; exec sleep 99999", container, spec)
}

func shopPods() string {
	const limited = "resources: {requests: {ephemeral-storage: 10Mi}, limits: {ephemeral-storage: 20Mi}}"
	claim := func(name string) string {
		return fmt.Sprintf("{name: %s, persistentVolumeClaim: {claimName: %[1]s}}", name)
	}
	return shopPod("grower", "fill /a 8", limited, "") +
		shopPod("cache", "fill /tmp/a 9", "volumeMounts: [{name: tmp, mountPath: /tmp}]", "volumes: [{name: tmp, emptyDir: {sizeLimit: 10Mi}}]") +
		shopPod("db", "fill /a 2; fill /rows/a 30; ln /rows/a /rows/b; truncate -s 1G /rows/sparse; fill /manual/a 5; for i in $(seq 500); do echo >/files/$i; done",
			limited+", volumeMounts: [{name: rows, mountPath: /rows}, {name: files, mountPath: /files}, {name: manual, mountPath: /manual}]",
			"volumes: ["+claim("rows")+", "+claim("files")+", "+claim("manual")+"]") +
		shopPod("backup", "true", "volumeMounts: [{name: rows, mountPath: /rows, readOnly: true}]", "volumes: ["+claim("rows")+"]")
}

// installLocalPath applies local-path-provisioner's own manifest. The cluster's registry serves its images.
func (r charted) installLocalPath(t *testing.T) {
	t.Helper()
	path, err := bin.Path(t.Context(), "local-path-provisioner")
	check(t, err)
	program, err := os.ReadFile(path)
	check(t, err)
	var source struct{ Dir string }
	check(t, json.Unmarshal([]byte(shell{run: r.run}.do(t, "go", "-C", checkout+"/integration/toolchain/local-path", "mod", "download", "-json", "github.com/rancher/local-path-provisioner")), &source))
	manifest, err := os.ReadFile(filepath.Join(source.Dir, "deploy", "local-path-storage.yaml"))
	check(t, err)
	built, err := image.Busybox(t.Context(), image.Config{Programs: map[string]string{"/bin/local-path-provisioner": string(program)}})
	check(t, err)
	const name = "images.test/local-path:1"
	_, err = r.Registry.Push(t.Context(), name, built)
	check(t, err)
	r.apply(t, regexp.MustCompile(`image: \S+`).ReplaceAllString(string(manifest), "image: "+name))
}

// shop is a node with pods that have limits and claims.
type shop struct {
	charted
	prometheus
}

// TestMetrics compares what the owners of pods see, in Prometheus and with the plugin, with du and with what the kubelet does.
func TestMetrics(t *testing.T) {
	r := startClusterWith(t, kubeadm.Options{Kubelet: "volumeStatsAggPeriod: 5s"}).release(t, "1.0.0")
	n := r.controlPlane(t)
	r.installLocalPath(t)
	r.apply(t, shopClaims+shopPods())
	r.add(t, n)
	check(t, n.Put(rootfs.Files{"/opt/cleave": {From: filepath.Join(r.run.Dir(), "1.0.0", "linux_"+runtime.GOARCH, "cleave")}}))
	unused, err := image.Random(1, 2, 10<<20)
	check(t, err)
	_, err = r.Registry.Push(t.Context(), "images.test/unused:1", unused)
	check(t, err)
	n.sh(t, "crictl pull images.test/unused:1")
	s := shop{r, startPrometheus(t, n, 2*time.Second, time.Second)}
	if _, err := r.tryKubectl(t, "wait --for=condition=Ready --timeout=2m pods --all"); err != nil {
		t.Fatal(err, r.kubectl(t, "get events -A"))
	}

	t.Run("without the chart", func(t *testing.T) {
		s.lists(t, "pods", `kubelet's figures(?s:.*)\ncache +9\.\dMi +\d+ +- +- +90% \(emptyDir tmp\) +\? +- .*\ngrower +8\.\dMi +\d+ +10.* 20.* 40% .*\ndb +2\..* 10% +\? +\? `)
		contains(t, n.sh(t, "/opt/cleave"), "LIMIT  default/cache uses 9.0Mi of 10")
	})
	r.helm(t, "install", "1.0.0", "proxy=false")
	part(t, "scraped", func(t *testing.T) { s.finds(t, time.Minute, "cleave_build_info") })
	t.Run("figures", s.testFigures)
	t.Run("plugin", s.testPlugin)
	t.Run("alert", s.testAlert)
	t.Run("with the proxy", func(t *testing.T) {
		r.helm(t, "upgrade", "1.0.0", "proxy=true")
		s.finds(t, 2*time.Minute, "sum(cleave_proxy_calls_total) > 0", `cleave_rollout_state{state="done"}`)
		s.testFigures(t)
		s.lists(t, "pods -l app=cache", `^NAME.*\ncache .* 90% \(emptyDir tmp\) +9\.\dMi `)
	})
}

// lists waits until all that the plugin prints matches a pattern.
func (s shop) lists(t *testing.T, args, pattern string) {
	t.Helper()
	for end := time.Now().Add(30 * time.Second); ; <-time.After(time.Second) {
		out := s.do(t, append([]string{s.plugin}, strings.Fields(args)...)...)
		if ok := regexp.MustCompile(pattern).MatchString(out); ok || time.Now().After(end) {
			if t.Logf("kubectl cleave %s:\n%s", args, out); !ok {
				t.Errorf("it does not match %s", pattern)
			}
			return
		}
	}
}

// likeDu are expressions that hold if a volume's space is within 1 % of du's figure, and its inodes are du's.
func (s shop) likeDu(t *testing.T, metric, labels, folder string) []string {
	t.Helper()
	return []string{
		fmt.Sprintf("%s_used_bytes%s / %s > 0.99 < 1.01", metric, labels, s.node.sh(t, "du -sB1 "+folder+" | cut -f1")),
		fmt.Sprintf("%s_used_inodes%s == %s", metric, labels, s.node.sh(t, "du -s --inodes "+folder+" | cut -f1")),
	}
}

func (s shop) testFigures(t *testing.T) {
	uid := s.kubectl(t, "get pod cache -o jsonpath={.metadata.uid}")
	want := append(s.likeDu(t, "cleave_empty_dir", `{namespace="default",pod="cache",uid="`+uid+`",volume="tmp"}`, "/var/lib/kubelet/pods/"+uid+"/volumes/*/tmp"),
		`cleave_empty_dir_size_limit_bytes{pod="cache"} == 10 * 2^20`, `cleave_pod_request_bytes{pod="db"} == 10 * 2^20`, `cleave_pod_limit_bytes{pod="db"} == 20 * 2^20`,
		`cleave_pod_kubelet_inodes{pod="db"} > 2 < 100`, `absent(cleave_pod_limit_bytes{pod="backup"})`, `count(cleave_claim_used_bytes) == 3`,
		`ALERTS{alertname="CleaveClaimNearSize"}`, `ALERTS{persistentvolumeclaim="rows"}`)
	for name, size := range map[string]int64{"rows": 32 << 20, "files": 1 << 30, "manual": 2 << 30} {
		labels := fmt.Sprintf(`{namespace="default",persistentvolumeclaim=%q}`, name)
		want = append(append(want, s.likeDu(t, "cleave_claim", labels, "/opt/*/*_"+name)...), fmt.Sprintf("cleave_claim_size_bytes%s == %d", labels, size))
	}
	var plan prune.Plan
	check(t, json.Unmarshal([]byte(s.node.sh(t, "/opt/cleave prune --dry-run -o json 2>/dev/null")), &plan))
	s.finds(t, 40*time.Second, append(want, fmt.Sprintf(`cleave_filesystem_prunable_bytes{role="imagefs"} > 20 * 2^20 > 0.95 * %d < 1.05 * %[1]d`, plan.Items.Frees("").Bytes))...)
}

func (s shop) testPlugin(t *testing.T) {
	s.lists(t, "pods", `^NAME.*\ndb .* 10% +2\.\dMi +37.*\nbackup .* 30.*\ncache .*\ngrower .*\n$`)
	s.lists(t, "pods -A --sort-by=limit", `^NAMESPACE.*\ndefault +cache (?s:.*)\nkube-system +etcd-control-plane +\d`)
	s.lists(t, "pods --volumes -l app=backup", `^POD.*\nbackup +claim +rows +30.* 3 +32.*\n$`)
	s.lists(t, "pods -n kube-public", `^No pods found in namespace kube-public`)
	s.kubectl(t, "create rolebinding viewer -n cleave --role=cleave-viewer --user=viewer")
	s.lists(t, "pods --as=viewer --sort-by=name", `^NAME.*\nbackup .*\ncache .*\ndb .*\ngrower .*\n$`)
	var pods kubectl.PodUsages
	if out := s.do(t, s.plugin, "pods", "-l", "app=db", "-o", "json"); json.Unmarshal([]byte(out), &pods) != nil || len(pods) != 1 || len(pods[0].Claims) != 3 {
		t.Errorf("want one pod with three claims:\n%s", out)
	}
	for flag, says := range map[string]string{"--as=stranger": "you may not list pods in namespace default", "--sort-by=cpu": "choose disk", "--selector=a b": "unable to parse"} {
		if out, err := s.try(t, s.plugin, "pods", flag); err == nil || !strings.Contains(out, says) {
			t.Errorf("with %s: %s, want an error with %q", flag, out, says)
		}
	}
}

// testAlert fills a pod's limit to 90 %, and then beyond. db stays well below the same limit, whatever its claims hold.
func (s shop) testAlert(t *testing.T) {
	const alert = `ALERTS{alertname="CleavePodNearLimit",alertstate="firing",`
	s.finds(t, 10*time.Second, alert+`pod="cache",kind="emptyDir",name="tmp"}`, `cleave_pod_limit_used_ratio{pod="grower"} > 0.4 < 0.41`, "absent("+alert+`pod="grower"})`)
	s.kubectl(t, "exec grower -- dd if=/dev/zero of=/b bs=1M count=10")
	s.kubectl(t, "exec db -- dd if=/dev/zero of=/files/more bs=1M count=25")
	s.finds(t, 30*time.Second, append(s.likeDu(t, "cleave_claim", `{persistentvolumeclaim="files"}`, "/opt/*/*_files"), alert+`pod="grower",kind="pod"}`)...)
	s.lists(t, s.node.Name, `LIMIT  default/grower uses 18.* of 20.*, its ephemeral-storage limit`)
	s.kubectl(t, "exec grower -- dd if=/dev/zero of=/c bs=1M count=2") // so it still runs
	s.kubectl(t, "wait --for=jsonpath={.status.reason}=Evicted --timeout=1m pod/grower")
	contains(t, s.kubectl(t, "get pod grower -o jsonpath={.status.message}"), "exceeds the total limit of containers 20Mi")
	s.finds(t, 30*time.Second, "absent("+alert+`pod="grower"})`, "absent_over_time("+alert+`pod!~"grower|cache"}[1h])`)
}
