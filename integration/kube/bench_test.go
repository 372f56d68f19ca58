package kube

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/kube"
)

// traffic counts requests by the second.
type traffic struct {
	mu      sync.Mutex
	seconds map[int64]int // guarded by mu
	watches atomic.Int64
}

type counted struct {
	next http.RoundTripper
	*traffic
}

func (c counted) RoundTrip(r *http.Request) (*http.Response, error) {
	c.mu.Lock()
	c.seconds[time.Now().Unix()]++
	c.mu.Unlock()
	if strings.Contains(r.URL.RawQuery, "watch=true") {
		c.watches.Add(1)
	}
	return c.next.RoundTrip(r)
}

// during returns the requests, the watches among them, and the most in one second, while do runs.
func (t *traffic) during(do func()) (all, watches, most float64) {
	from, before := time.Now().Unix(), t.watches.Load()
	do()
	t.mu.Lock()
	defer t.mu.Unlock()
	for s := from; s <= time.Now().Unix(); s++ {
		all, most = all+float64(t.seconds[s]), max(most, float64(t.seconds[s]))
	}
	return all, float64(t.watches.Load() - before), most
}

// TestBenchCluster runs cleave's own clients of many nodes in one process, over shared connections:
// the two watches of a node with reclaim, and the wait for a lease.
func TestBenchCluster(t *testing.T) {
	nodes, _ := strconv.Atoi(os.Getenv("CLEAVE_BENCH_NODES")) //nolint:errcheck // then it is 0
	if nodes == 0 {
		t.Skip("`make bench-cluster` runs it")
	}
	rest, err := time.ParseDuration(os.Getenv("CLEAVE_BENCH_REST"))
	must(t, err)
	c, seen := startCluster(t, false), &traffic{seconds: map[int64]int{}}
	cfg := c.adminConfig()
	cfg.Wrap(func(next http.RoundTripper) http.RoundTripper { return counted{next, seen} })
	line := func(name string, value float64, unit string) {
		fmt.Printf("BENCH cluster.%s %.1f %s\n", name, value, unit)
	}
	pass := func(d time.Duration) func() { return func() { <-time.After(d) } }
	// fleet runs each node from a random moment of the next minute on, until stop.
	fleet := func(node func(ctx context.Context, i int)) (stop func()) {
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		for i := range nodes {
			running.Go(func() {
				if wait.For(ctx, rand.N(time.Minute), nil) {
					node(ctx, i)
				}
			})
		}
		return func() { cancel(); running.Wait() }
	}

	clients, watches := make([]*kube.Client, nodes), make([]*kube.Watch, nodes)
	for i := range nodes {
		clients[i], err = kube.NewClientFor(cfg, fmt.Sprint("node-", i), false)
		must(t, err)
		watches[i] = kube.NewWatch(clients[i])
	}
	allHaveTheirPods := func(since time.Time) func() {
		return func() {
			eventually(t, "all nodes have their pods", func(context.Context) error {
				<-time.After(time.Second)
				if i := slices.IndexFunc(watches, func(w *kube.Watch) bool { s := w.Pods(); return s.AsOf.Before(since) || s.Problem != "" }); i >= 0 {
					return fmt.Errorf("node %d: %+v", i, watches[i].Pods())
				}
				return nil
			})
		}
	}
	began := time.Now()
	stop := fleet(func(ctx context.Context, i int) {
		var both sync.WaitGroup
		both.Go(func() { clients[i].WatchPause(ctx, func(string, error) {}) })
		_ = watches[i].Run(ctx) //nolint:errcheck // it is ctx's
		both.Wait()
	})
	all, _, most := seen.during(allHaveTheirPods(began))
	line("restart.requests_per_node", all/float64(nodes), "requests")
	line("restart.most_per_second", most, "requests")
	line("restart.all_ready", time.Since(began).Seconds(), "s")

	pass(rest / 2)() // until the first watches have ended
	all, renewed, most := seen.during(pass(rest / 2))
	line("rest.requests_per_node_and_hour", all/float64(nodes)/(rest/2).Hours(), "requests")
	line("rest.watches_per_node_and_hour", renewed/float64(nodes)/(rest/2).Hours(), "requests")
	line("rest.most_per_second", most, "requests")

	must(t, c.plane.KillServer(t.Context()))
	pass(time.Minute)()
	all, _, _ = seen.during(pass(time.Minute))
	line("away.tries_per_second", all/60, "requests")
	line("away.tries_per_node_and_minute", all/float64(nodes), "requests")
	must(t, c.plane.StartServer(t.Context()))
	began = time.Now()
	_, _, most = seen.during(allHaveTheirPods(began))
	line("back.most_per_second", most, "requests")
	line("back.all_ready", time.Since(began).Seconds(), "s")
	stop()

	held := c.leases(t, cfg, "rollout", coordinationv1.LeaseSpec{HolderIdentity: new("another"), AcquireTime: &metav1.MicroTime{Time: time.Now()}})
	defer fleet(func(ctx context.Context, i int) { _ = held.Take(ctx, fmt.Sprint("node-", i), func(error) {}) })() //nolint:errcheck // it is ctx's
	_, _, most = seen.during(pass(3 * time.Minute))
	line("rollout.most_per_second", most, "requests")
	all, _, _ = seen.during(pass(90 * time.Second))
	line("rollout.waiting_per_second", all/90, "requests")
}
