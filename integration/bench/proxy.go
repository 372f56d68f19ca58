package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
)

func sizeOf(m proto.Message) int { return proto.Size(m) }

// way is one connection to the runtime.
type way struct {
	name string
	conn *grpc.ClientConn
	took []time.Duration
}

func dialWay(name, socket string) (*way, error) {
	conn, err := grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	if err != nil {
		return nil, err
	}
	return &way{name: name, conn: conn}, nil
}

// p50 is the median.
func (w *way) p50() time.Duration {
	slices.Sort(w.took)
	return w.took[len(w.took)/2]
}

// call is the call to measure.
type call func(ctx context.Context, conn *grpc.ClientConn) error

func version(ctx context.Context, conn *grpc.ClientConn) error {
	_, err := runtimeapi.NewRuntimeServiceClient(conn).Version(ctx, &runtimeapi.VersionRequest{})
	return err
}

func listContainers(ctx context.Context, conn *grpc.ClientConn) error {
	_, err := runtimeapi.NewRuntimeServiceClient(conn).ListContainers(ctx, &runtimeapi.ListContainersRequest{})
	return err
}

func listContainerStats(ctx context.Context, conn *grpc.ClientConn) error {
	_, err := runtimeapi.NewRuntimeServiceClient(conn).ListContainerStats(ctx, &runtimeapi.ListContainerStatsRequest{})
	return err
}

// interleave makes calls on all ways in turn, so that other load on the machine
// affects them equally.
func interleave(ctx context.Context, ways []*way, calls int, do call) error {
	for _, w := range ways {
		w.took = w.took[:0]
		for range max(calls/20, 3) { // warm up
			if err := do(ctx, w.conn); err != nil {
				return fmt.Errorf("%s: %w", w.name, err)
			}
		}
	}
	for range calls {
		for _, j := range rand.Perm(len(ways)) { // a call's time depends on the one before it
			w := ways[j]
			began := time.Now()
			if err := do(ctx, w.conn); err != nil {
				return fmt.Errorf("%s: %w", w.name, err)
			}
			w.took = append(w.took, time.Since(began))
		}
	}
	return nil
}

func microseconds(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }

// reportWays prints the medians, and the cost of each way relative to the first, which is the
// direct one.
func reportWays(name string, ways []*way) {
	direct := ways[0].p50()
	report(name+".direct_p50", microseconds(direct), "us")
	for _, w := range ways[1:] {
		prefix := name
		if w.name != "cleave" {
			prefix += "." + strings.ReplaceAll(w.name, " ", "_")
		}
		report(prefix+".added_p50", microseconds(w.p50()-direct), "us")
		report(prefix+".ratio_p50", float64(w.p50())/float64(direct), "x")
	}
}

func benchProxy(ctx context.Context, cleave, also string, scale float64, only []string) (err error) {
	if cleave, err = filepath.Abs(cleave); err != nil {
		return err
	}
	fmt.Fprintln(os.Stderr, "bench-proxy: a private containerd, cleave and a typed relay in front of it; some 2 minutes")
	run, err := cleanup.StartRun(ctx, cleanup.Options{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, run.Close(context.WithoutCancel(ctx))) }()
	peers, err := bin.Get(ctx, os.Stderr, "containerd", "shim")
	if err != nil {
		return err
	}
	n, err := node.Start(ctx, run, node.Options{Containerd: peers[0], Shim: peers[1], Cleave: cleave, Configure: quiet})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.Close(context.WithoutCancel(ctx))) }()

	parts := []struct {
		name string
		do   func(context.Context, bed, float64) error
	}{
		{"version", benchVersion}, {"memory", benchMemory}, {"standin", benchCorrected}, {"list500k", benchLargeAnswer},
		{"list100", benchList}, {"stats100", benchStats},
	}
	for _, part := range parts {
		if !slices.Contains(only, part.name) {
			continue
		}
		if err := part.do(ctx, bed{Node: n, also: also}, scale); err != nil {
			return fmt.Errorf("%s: %w", part.name, err)
		}
	}
	return nil
}

// bed is the node that the parts are measured on.
type bed struct {
	*node.Node
	// also is another build of cleave, empty if there is none.
	also string
}

// beside starts the other build in front of a runtime.
func (b bed) beside(ctx context.Context, name, runtime string) (*node.Cleave, error) {
	c, err := b.Another(b.also, name+"-also", func(cfg *config.Config) {
		cfg.Runtime.Endpoint = config.Endpoint(runtime)
		quiet(cfg, nil)
	})
	if err != nil {
		return nil, err
	}
	return c, c.Start(ctx)
}

// quiet sets the usual measuring period, so that cleave's own measurements don't disturb the
// benchmark.
func quiet(cfg *config.Config, _ map[string]*disk.Disk) {
	d := config.Default()
	cfg.Measure = d.Measure
}

func benchVersion(ctx context.Context, n bed, scale float64) error {
	return benchRealRuntime(ctx, n, "proxy.version", int(10000*scale), version)
}

// benchList lists 100 containers like those of a kubelet.
func benchList(ctx context.Context, n bed, scale float64) error {
	if err := makeContainers(ctx, n, 100); err != nil {
		return err
	}
	return benchRealRuntime(ctx, n, "proxy.list100", int(2000*scale), listContainers)
}

// benchStats asks for the stats of 100 running containers.
func benchStats(ctx context.Context, n bed, scale float64) (err error) {
	c, err := pod.Dial(n.Runtime.Endpoint())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if err := makeContainers(ctx, n, 100); err != nil {
		return err
	}
	list, err := c.Runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{})
	if err != nil {
		return err
	}
	for _, made := range list.GetContainers() {
		if _, err := c.Runtime.StartContainer(ctx, &runtimeapi.StartContainerRequest{ContainerId: made.GetId()}); err != nil {
			return err
		}
	}
	return benchRealRuntime(ctx, n, "proxy.stats100", int(100*scale), listContainerStats)
}

// benchRealRuntime compares the ways to a real containerd.
func benchRealRuntime(ctx context.Context, n bed, name string, calls int, do call) (err error) {
	ways, stop, err := n.openWays(ctx, name, n.Runtime.Socket(), n.Cleave.Socket())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stop()) }()
	if err := interleave(ctx, ways, calls, do); err != nil {
		return err
	}
	reportWays(name, ways)
	return nil
}

// openWays connects to a runtime directly, through cleave, and through the two relays for
// comparison, which it starts. The first way is the direct one. The returned function ends all of
// it.
func (b bed) openWays(ctx context.Context, name, runtime, cleave string) (_ []*way, stop func() error, err error) {
	var stops []func() error
	stop = func() error {
		var errs []error
		for _, s := range slices.Backward(stops) {
			errs = append(errs, s())
		}
		return errors.Join(errs...)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, stop())
		}
	}()
	typed, plain := filepath.Join(b.Run.Dir(), name+"-typed.sock"), filepath.Join(b.Run.Dir(), name+"-bytes.sock")
	sockets := []struct{ name, path string }{{"direct", runtime}, {"cleave", cleave}, {"typed relay", typed}, {"byte relay", plain}}
	for helper, socket := range map[string]string{helperRelay: typed, helperBytes: plain} {
		end, err := startHelper(ctx, b.Run.Env(), socket, helper, runtime, socket)
		if err != nil {
			return nil, nil, err
		}
		stops = append(stops, end)
	}
	if b.also != "" {
		c, err := b.beside(ctx, name, runtime)
		if err != nil {
			return nil, nil, err
		}
		stops = append(stops, func() error { return c.Stop(context.WithoutCancel(ctx)) })
		sockets = append(sockets, struct{ name, path string }{"also", c.Socket()})
	}
	var ways []*way
	for _, s := range sockets {
		w, err := dialWay(s.name, s.path)
		if err != nil {
			return nil, nil, err
		}
		stops = append(stops, w.conn.Close)
		ways = append(ways, w)
	}
	return ways, stop, nil
}

// makeContainers creates containers, unless an earlier part has.
func makeContainers(ctx context.Context, n bed, count int) error {
	c, err := pod.Dial(n.Runtime.Endpoint())
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }() //nolint:errcheck // the end
	if list, err := c.Runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{}); err != nil || len(list.GetContainers()) > 0 {
		return err
	}
	if _, err := c.Pull(ctx, node.BusyboxImage); err != nil {
		return err
	}
	p, err := c.Run(ctx, n.PodSpec("bench"))
	if err != nil {
		return err
	}
	for i := range count {
		name := "container-" + strconv.Itoa(i)
		if _, err := p.Create(ctx, pod.ContainerSpec{
			Name: name, Image: node.BusyboxImage, Command: []string{"/bin/sleep", "100000"},
			Labels: kubeletLabels(name, i), Annotations: kubeletAnnotations(),
		}); err != nil {
			return err
		}
	}
	return nil
}

// benchMemory makes many calls and reads cleave's own memory usage.
func benchMemory(ctx context.Context, n bed, scale float64) (err error) {
	w, err := dialWay("cleave", n.Cleave.Socket())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.conn.Close()) }()
	s, err := n.Cleave.Status(ctx)
	if err != nil {
		return err
	}
	var after [2]float64
	for i, calls := range []int{10_000, 90_000} {
		for range int(float64(calls) * scale) {
			if err := version(ctx, w.conn); err != nil {
				return err
			}
		}
		if after[i], err = anonymousMiB(s.PID); err != nil {
			return err
		}
	}
	report("proxy.rss_anon", after[1], "MiB")
	report("proxy.rss_anon_growth", after[1]-after[0], "MiB")
	return nil
}

// anonymousMiB is the memory of a process that is not backed by a file (proc_pid_status(5)).
func anonymousMiB(pid int) (float64, error) {
	status, err := process.Read(pid, procfs.Proc.NewStatus)
	if err != nil || status.RssAnon == 0 {
		return 0, cmp.Or(err, fmt.Errorf("process %d has ended", pid))
	}
	return float64(status.RssAnon) / (1 << 20), nil
}

// benchCorrected measures an answer that cleave corrects: the stats of 100
// containers whose writable layers are not measured yet.
func benchCorrected(ctx context.Context, n bed, scale float64) error {
	return n.beforeStandIn(ctx, "standin", func(c *node.Cleave, ways []*way) error {
		if err := interleave(ctx, ways, int(2000*scale), listContainerStats); err != nil {
			return err
		}
		reportWays("proxy.stats100.standin", ways)
		return reportAllocation(ctx, c, ways[1].conn, "stats100", listContainerStats)
	})
}

// benchLargeAnswer measures an answer of half a megabyte.
func benchLargeAnswer(ctx context.Context, n bed, scale float64) error {
	return n.beforeStandIn(ctx, "list500k", func(c *node.Cleave, ways []*way) error {
		if err := interleave(ctx, ways, int(1000*scale), listContainers); err != nil {
			return err
		}
		reportWays("proxy.list500k", ways)
		if err := reportAllocation(ctx, c, ways[1].conn, "small", version); err != nil {
			return err
		}
		if err := reportAllocation(ctx, c, ways[1].conn, "500k", listContainers); err != nil {
			return err
		}
		s, err := c.Status(ctx)
		if err != nil {
			return err
		}
		resident, err := anonymousMiB(s.PID)
		if err != nil {
			return err
		}
		report("proxy.rss_anon_after_large", resident, "MiB")
		return nil
	})
}

// beforeStandIn measures the ways to a stand-in for a runtime, which has its
// answers ready and does nothing else.
func (b bed) beforeStandIn(ctx context.Context, name string, measure func(*node.Cleave, []*way) error) (err error) {
	socket := filepath.Join(b.Run.Dir(), name+".sock")
	stopReplay, err := startHelper(ctx, b.Run.Env(), socket, helperReplay, socket)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stopReplay()) }()
	c, err := b.Another(b.Cleave.Binary(), name, func(cfg *config.Config) {
		cfg.Runtime.Endpoint = config.Endpoint(socket)
		quiet(cfg, nil)
	})
	if err != nil {
		return err
	}
	if err := c.Start(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Stop(context.WithoutCancel(ctx))) }()
	ways, stop, err := b.openWays(ctx, name, socket, c.Socket())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stop()) }()
	return measure(c, ways)
}

// reportAllocation reports how much cleave allocates for a call.
func reportAllocation(ctx context.Context, c *node.Cleave, conn *grpc.ClientConn, name string, do call) error {
	const calls = 500
	before, err := c.Status(ctx)
	if err != nil {
		return err
	}
	for range calls {
		if err := do(ctx, conn); err != nil {
			return err
		}
	}
	after, err := c.Status(ctx)
	if err != nil {
		return err
	}
	report("proxy.allocated_per_call."+name, float64(after.Memory.AllocatedBytes-before.Memory.AllocatedBytes)/calls/1024, "KiB")
	return nil
}
