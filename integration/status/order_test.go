package status

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/reclaim/seen"
)

// knowsImagesForLong restarts the daemon as one that may delete all images at once.
func (n prunedNode) knowsImagesForLong() {
	n.t.Helper()
	var list []garbage.Listed
	for _, i := range n.Images(n.t.Context(), n.t) {
		list = append(list, garbage.Listed{ID: i.GetId()})
	}
	testnode.Must(n.t, n.Cleave.Stop(n.t.Context()))
	dir, then := n.Cleave.Config().StateDir, time.Now().Add(-time.Hour)
	testnode.Must(n.t, os.Remove(filepath.Join(dir, "images.state")))
	memory, err := seen.Open(dir)
	testnode.Must(n.t, err)
	memory.Look(list, nil, then, then)
	testnode.Must(n.t, memory.Save(nil, true), memory.Close(), n.Cleave.Start(n.t.Context()))
	n.Client = testnode.Dial(n.t, n.Cleave.Endpoint())
}

// TestReclaimTakesTheLeastLoss: one shortage follows the other, and each costs only the next kind of garbage. A pull that
// is only stalled outlasts them all.
func TestReclaimTakesTheLeastLoss(t *testing.T) {
	t.Parallel()
	n := pullsOn(t, startWith(t, func(c *config.Config) { c.Reclaim.Enabled = true }, "node"))
	for _, tag := range []string{"withdrawn", "old"} {
		n.push(shopImages+tag, 24)
		testnode.Pull(t.Context(), t, n.Client, shopImages+tag)
	}
	withdrawn, err := name.ParseReference(n.Registry.Addr() + "/" + shopImages + "withdrawn")
	testnode.Must(t, err)
	testnode.Must(t, remote.Delete(withdrawn))
	n.crash("broken", 20)
	web := n.schedule("web", "sleep 9999", corev1.PodRunning)
	rotated := filepath.Join(n.Cleave.Config().Filesystems.Logs, "shop_web_"+string(web.UID), "app", "0.log.20260101-00000")
	testnode.Allocate(t, rotated+"0", 48<<20)
	testnode.Allocate(t, rotated+"1", 1)
	n.backdate(rotated + "0")
	n.knowsImagesForLong()
	_, cancel := n.stall("stalled", 1)
	defer cancel()
	t.Log(n.soon(t, "plan", `(?s)broken pull.*shop:old.*0\.log\..*shop:withdrawn[^\n]*can't be pulled again`))

	for gone := 1; gone <= 4; gone++ {
		n.tighten(1)
		testnode.AwaitTrue(t, "the shortage has ended", time.Minute, func() bool {
			s := testnode.SpaceOf(t, n.Runtime.Root())
			return s.AvailableBytes > s.CapacityBytes*2/5+40<<20
		})
		images := n.ctr("images", "ls", "-q")
		_, err := os.Stat(rotated + "0")
		left := []bool{n.pullLeases() == 2, strings.Contains(images, ":old"), err == nil, strings.Contains(images, ":withdrawn"), n.pullLeases() > 0}
		if slices.Contains(left[:gone], true) || slices.Contains(left[gone:], false) {
			t.Fatalf("after %d shortages, of the broken pull, the image, the log, the withdrawn image and the stalled pull are left: %v\n%s", gone, left, n.soon(t, "timeline"))
		}
	}
	if text := n.soon(t, "timeline", `shop:withdrawn \(not found at registry.lab\) was deleted`); strings.Count(text, "can't be pulled again") != 1 {
		t.Errorf("only one image is lost for good:\n%s", text)
	}
}

// A registry that is far away answers later than a plan can wait on a disk that is filling. This disk stands still.
func TestReclaimWaitsForASlowRegistry(t *testing.T) {
	t.Parallel()
	n := pullsOn(t, startWith(t, func(c *config.Config) { c.Reclaim.Enabled = true }, "node"))
	for tag, mib := range map[string]int64{"withdrawn": 20, "old": 24} {
		n.push(shopImages+tag, mib)
	}
	testnode.Pull(t.Context(), t, n.Client, shopImages+"withdrawn")
	testnode.Pull(t.Context(), t, n.Client, shopImages+"old")
	n.schedule("web", "sleep 9999", corev1.PodRunning)
	slow := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if <-time.After(600 * time.Millisecond); strings.HasSuffix(r.URL.Path, "/withdrawn") {
			w.WriteHeader(http.StatusNotFound)
		} else {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer slow.Close()
	testnode.Must(t, os.WriteFile(filepath.Join(n.HostsDir(), "_default", "hosts.toml"), fmt.Appendf(nil, "server = %q", slow.URL), 0o600))
	n.knowsImagesForLong()
	n.tighten(1)
	testnode.AwaitTrue(t, "the shortage has ended", time.Minute, func() bool {
		s := testnode.SpaceOf(t, n.Runtime.Root())
		return s.AvailableBytes > s.CapacityBytes*2/5+30<<20
	})
	n.hasImages("withdrawn")
}

func TestABrokenPullMakesRoomForAnother(t *testing.T) {
	t.Parallel()
	n := pullsOn(t, startWith(t, func(c *config.Config) { c.Reclaim.Enabled, c.Images.RoomBeforePull = true, true }, "node"))
	n.crash("broken", 60)
	n.knowsImagesForLong()
	n.tighten(-50)
	n.soon(t, "plan", `broken pull`)
	for _, tc := range []struct{ mib, leases int }{{1, 1}, {30, 0}} {
		n.push(fmt.Sprint(shopImages, tc.mib), int64(tc.mib))
		if testnode.Pull(t.Context(), t, n.Client, fmt.Sprint(shopImages, tc.mib)); n.pullLeases() != tc.leases {
			t.Fatalf("after a pull of %d MiB, %d broken ones are left", tc.mib, n.pullLeases())
		}
	}
	t.Log(n.soon(t, "explain "+filepath.Join(n.Cleave.Config().StateDir, "flight.rec"), `orphans [^\n]*pull`))
}
