package status

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/assessment/sizing"
	nodestate "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/ranking"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/du"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/node"
)

// bothSay checks the status without a daemon at the first try, and then waits for the daemon to say the same.
func (n *fullNode) bothSay(t *testing.T, patterns ...string) string {
	t.Helper()
	text := n.saysAlone(t, "status", append(patterns, works)...)
	if t.Log(text); t.Failed() {
		return text
	}
	_, err := n.until(t, findLimit, func(view.Status) error {
		out, err := testnode.Output(t.Context(), n.Cleave, "status")
		for _, pattern := range patterns {
			if !regexp.MustCompile(pattern).MatchString(out) {
				return errors.Join(err, fmt.Errorf("with a daemon: want %s in:\n%s", pattern, out))
			}
		}
		return err
	})
	testnode.Must(t, err)
	return text
}

func placeFile(t *testing.T, path string, mebibytes int64) {
	t.Helper()
	testnode.Must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	testnode.Allocate(t, path, mebibytes<<20)
}

// TestManySmallOwners: finished jobs, the pods of one workload and unused images each outweigh the largest pod.
func TestManySmallOwners(t *testing.T) {
	t.Parallel()
	n := prunedNode{start(t, "node"), t}
	n.pull("v1", "v2", "v3", "v4", "v5")
	n.schedule("db", "fallocate -l 40M /index"+stay, corev1.PodRunning)
	for _, name := range []string{"web-7d4b9c6f5-x2x7k", "web-7d4b9c6f5-bcdfg", "web-5c8f7b9d4-q9z4m"} {
		n.schedule(name, "fallocate -l 30M /cache"+stay, corev1.PodRunning)
	}
	for _, name := range []string{"report", "export", "backup", "migrate"} {
		n.schedule(name, "fallocate -l 30M /output", corev1.PodSucceeded)
	}
	n.bothSay(t, `\nWHO    4 finished pods +120\.\dMi in 4 dead containers.*: shop/\w+ 30\.\dMi`,
		`\n       3 pods shop/web-\* +90\.\dMi in 3 writable layers`,
		`\n       images +\S+ \(5[67]\.\dMi unused\)`,
		`\nLOOK   cleave du (report|export|backup|migrate) -n shop    cleave du web-`,
		`  4 finished pods 120\.\dMi, 3 pods shop/web-\* 90\.\dMi, images \S+ \(5[67]\.\dMi unused\)\n`)
	s, err := n.Cleave.Status(t.Context())
	testnode.Must(t, err)
	pods := slices.DeleteFunc(s.Holders, func(h nodestate.Holder) bool { return h.UID == "" })
	if len(pods) != 8 {
		t.Fatalf("holders does not have each pod: %+v", pods)
	}

	// The room for requests has the unused images, and not those of the pods.
	var usage sizing.NodeUsage
	control := api.Socket(n.Cleave.Config().Control.Endpoint.Path())
	testnode.Must(t, control.Ask(t.Context(), "ask for the room", http.MethodGet, api.PeaksPath, nil, &usage))
	space := s.Assessment.Get(pods[0].Device, false)
	forImages := *cmp.Or(usage.RoomBytes, new(int64)) - int64(space.Available) + int64(space.Line)
	for _, p := range pods {
		forImages -= int64(p.Bytes)
	}
	if forImages < 56<<20 || forImages >= 58<<20 {
		t.Errorf("the room counts %d KiB of images, want the unused 56 to 57 MiB", forImages>>10)
	}
	n.saysAlone(t, "du "+n.Disks["node"].Path(), works, `\n40\.0Mi +1 +\S+/index  \(pod shop/db\)\n`)
}

// TestDataWithoutItsService: a disk is nearly full, of data whose services and pods are gone.
func TestDataWithoutItsService(t *testing.T) {
	t.Parallel()
	n := startLaidOut(t, layout{
		disks: []disk.FS{disk.Ext4, memory}, on: map[area]int{hostData: 1},
		configure: func(c *config.Config, _ map[area]string) { c.Filesystems.MinAvailablePercent = 5 },
	})
	host := n.paths[hostData]
	replicas, k3s := host+"/var/lib/longhorn/replicas", host+"/var/lib/rancher/k3s"
	unseen := func(change func()) { // or the daemon names this test as the writer
		testnode.Must(t, n.Cleave.Stop(t.Context()))
		change()
		testnode.Must(t, n.Cleave.Start(t.Context()))
	}
	unseen(func() {
		placeFile(t, replicas+"/stale-a/head.img", 51)
		placeFile(t, replicas+"/stale-b/head.img", 49)
		placeFile(t, replicas+"/live/head.img", 90)
		for day := range 12 {
			placeFile(t, fmt.Sprintf("%s/srv/app/dumps/heap-2026-01-%02d.hprof", host, day+1), 5)
		}
		placeFile(t, host+"/srv/app/dumps/index", 2)
	})
	n.start(t, "engine", node.BusyboxImage, "exec 3<>/host/var/lib/longhorn/replicas/live/head.img; touch /scratch/ready; while echo block >&3; do sleep 0.2; done",
		&runtimeapi.Mount{HostPath: host, ContainerPath: "/host"})
	n.awaitReady(t, "engine")

	// Probes ask for the status, and start no search.
	_, err := n.until(t, findLimit, func(s view.Status) error {
		if len(s.Described()) != 1 || len(ranking.Top(s.Described()[0].Disk, s.Holders)) == 0 {
			return errors.New(strings.Join(s.Verdict(time.Now()), "\n"))
		}
		return nil
	})
	testnode.Must(t, err)
	n.saysAlone(t, "du "+host, works, `/live/head\.img  \(open in pod shop/engine; Longhorn's data, do not delete\)\n`,
		`/stale-a/head\.img  \((a hostPath of shop/engine; )?Longhorn's data, do not delete\)\n`, `\n60\.0Mi +12 +\S+/heap-\*\.hprof`, `\nLonghorn's data: .kubectl get orphans`)
	if s, err := n.Cleave.Status(t.Context()); err != nil || len(s.Groups)+len(s.Searching) > 0 {
		t.Errorf("a disk that is not short was searched unasked: %+v, %v", s.Groups, err)
	}
	if _, err := du.Fetch(t.Context(), api.Socket(n.Cleave.Config().Control.Endpoint.Path()), du.Request{Pod: host}); err == nil {
		t.Error("the route for pods lists a folder of the host")
	}

	n.bothSay(t, `(?m)^No disk is short.*\nWHO  `, `  Longhorn's data +100\.0Mi, do not delete: \S+/stale-a/head\.img 51\.0Mi, \S+/stale-b/head\.img 49\.0Mi\n`,
		`  shop/engine +90\.0Mi in hostPath .*/live/head\.img 90\.0Mi \(Longhorn's data, do not delete\)\n`,
		`  no owner +62\.0Mi[^:]*: \S+/dumps/heap-\*\.hprof 60\.0Mi \(12 files[^,]*\n`,
		`\nLOOK .*  cleave du \S+/var/lib/longhorn\s`)

	// k3s has claims and etcd inside of its own folder. Nothing counts twice.
	unseen(func() {
		testnode.Must(t, clear(replicas+"/stale-a"), clear(replicas+"/stale-b"), clear(host+"/srv"), os.Truncate(replicas+"/live/head.img", 0))
		placeFile(t, k3s+"/storage/pvc-1_shop_db/table", 140)
		placeFile(t, k3s+"/server/db/etcd/member/snap/db", 100)
		placeFile(t, k3s+"/data/bin/k3s", 70)
	})
	n.bothSay(t, `(?m)^SHORT .*\nWHO    claim shop/db +140\.0Mi, do not delete: .*\n       etcd's data +100\.0Mi, do not delete: .*\n       k3s's data +70\.0Mi, do not delete: \S+/bin/k3s 70`,
		`  claim shop/db 140\.0Mi, etcd's data 100\.0Mi, k3s's data 70\.0Mi`)
	out, err := n.alone(t, "du", k3s+"/storage", "-o", "json").Output()
	var tree du.Tree
	if testnode.Must(t, err, json.Unmarshal(out, &tree)); len(tree.Known) != 1 || tree.Known[0].Bytes != 140<<20 || tree.Known[0].Data.Name != "claim shop/db" {
		t.Errorf("%s", out)
	}
}
