package fleet

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/lab/kubeadm"
)

// TestBroken: the root of a node with the chart, without the proxy and without reclaim, turns read-only after an error.
func TestBroken(t *testing.T) {
	r := startClusterWith(t, kubeadm.Options{}).release(t, "1.0.0")
	controlPlane := r.controlPlane(t)
	worker := r.boot(t, kubeadm.NodeOptions{Name: "worker", RootMkfsArgs: []string{"-e", "remount-ro"}})
	r.add(t, controlPlane, worker)
	r.helm(t, "install", "1.0.0", "proxy=false,storageCondition=true")
	// The lab has no routes to other nodes' pods.
	controlPlane.sh(t, fmt.Sprintf("ip route add 10.244.%s.0/24 via %s", worker.Address[strings.LastIndexByte(worker.Address, '.')+1:], worker.Address))
	// The chart's interval for scrapes, and Prometheus's default one for rules.
	p := startPrometheus(t, controlPlane, 30*time.Second, time.Minute)
	p.finds(t, 3*time.Minute, `cleave_storage_broken{instance="worker"} == 0`)
	const hasCondition = "wait --timeout=90s --for=condition=CleaveStorageBroken="
	r.kubectl(t, hasCondition+"False node --all")

	t.Run("a full memory volume is no fault of a disk", func(t *testing.T) {
		r.apply(t, shopPod("cache", "fill /cache/a 50; fill /cache/b 50 || true", "volumeMounts: [{name: cache, mountPath: /cache}]",
			"nodeName: worker, volumes: [{name: cache, emptyDir: {medium: Memory, sizeLimit: 64Mi}}]"))
		list := r.says(t, "memory volume cache of default/cache")
		if strings.Count(list, "FAILING") != 1 || !regexp.MustCompile(`\nworker +memory +FAILING`).MatchString(list) {
			t.Errorf("only the volume's own row should fail:\n%s", list)
		}
		r.kubectl(t, "delete pod cache")
	})

	device := filepath.Base(worker.sh(t, "findmnt -no SOURCE /"))
	check(t, os.WriteFile("/sys/fs/ext4/"+device+"/trigger_fs_error", []byte("test"), 0))
	brokenAt := time.Now()
	p.finds(t, 3*time.Minute, `ALERTS{alertname="CleaveStorageBroken",alertstate="firing",severity="critical"}`, `ALERTS{alertname="CleaveStorageBroken",instance="worker"}`)
	t.Logf("the alert fires %s after the error", time.Since(brokenAt).Round(time.Second))
	r.kubectl(t, hasCondition+"True node/worker")
	r.kubectl(t, hasCondition+"False node/"+controlPlane.Name)
	t.Log(r.says(t, "READ-ONLY"))
	verdict := r.do(t, r.plugin, "worker")
	t.Log(verdict)
	contains(t, verdict, "STOP   no pod can start: /dev/"+device+" on / is read-only after an error", "FIX    kubectl cordon worker")
}
