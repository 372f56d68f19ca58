package integration

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	tasksapi "github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/program"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/runtime"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// redirected is a node whose containerd has moved to another socket, with cleave on the original
// one.
type redirected struct {
	*testnode.Node
	// inPlace is the cleave on containerd's original socket.
	inPlace *node.Cleave
	ctr     string
	ctdconfig.Redirect
}

// redirect makes one, as `cleave install --redirect` does: with the drop-in that is
// planned from the configuration. before runs while containerd is still on its
// original socket.
func redirect(ctx context.Context, t *testing.T, program string, before func(n *testnode.Node)) redirected {
	t.Helper()
	n := startNode(t, node.Options{Runtime: func(o *runtime.Options, _ map[string]*disk.Disk) {
		o.Imports = []string{filepath.Join(o.Dir, "conf.d", "*.toml")}
	}})
	peers, err := bin.Get(ctx, os.Stderr, "containerd", "ctr")
	if err != nil {
		t.Fatal(err)
	}
	before(n)
	dropIn := ctdconfig.RedirectBeside(n.Runtime.ConfigFile())
	r, plan, err := ctdconfig.ExamineRedirect(ctx, ctdconfig.Target{Containerd: peers[0], MainFile: n.Runtime.ConfigFile()}, dropIn)
	if err == nil {
		err = plan.Err()
	}
	if err != nil {
		t.Fatal(err)
	}
	if r.From != n.Runtime.Socket() {
		t.Fatalf("containerd is said to listen on %s, and does on %s", r.From, n.Runtime.Socket())
	}
	if err := os.MkdirAll(filepath.Dir(dropIn), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(dropIn, plan.Content, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := n.Runtime.Stop(ctx); err != nil {
		t.Fatal(err)
	}
	c, err := n.Another(program, "inplace", func(c *config.Config) {
		c.Listen.Endpoint, c.Runtime.Endpoint = config.Endpoint(r.From), config.Endpoint(r.To)
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(ctx); err != nil {
		t.Fatal(err)
	}
	stopAtEnd(t, c)
	// It returns when the CRI answers on containerd's original socket, which is through cleave.
	if err := n.Runtime.Start(ctx); err != nil {
		t.Fatalf("%v\ncleave's log:\n%s", err, c.LogTail(20))
	}
	return redirected{n, c, peers[1], r}
}

// run runs containerd's own client against a socket and returns its output.
func (r redirected) run(ctx context.Context, socket, namespace, stdin string, args ...string) (string, error) {
	// Otherwise pipes and the state of containers would be in the machine's /run/containerd.
	fifos := []string{"--fifo-dir", filepath.Join(r.Run.Dir(), "fifo")}
	switch {
	case args[0] == "run":
		args = slices.Concat(args[:1], fifos, []string{"--runc-root", filepath.Join(r.Run.Dir(), "runc")}, args[1:])
	case len(args) > 1 && args[0] == "tasks" && args[1] == "exec":
		args = slices.Concat(args[:2], fifos, args[2:])
	}
	cmd := exec.CommandContext(ctx, r.ctr, append([]string{"--address", socket, "--namespace", namespace}, args...)...)
	cmd.Env = append(os.Environ(), "CONTAINERD_SUPPRESS_DEPRECATION_WARNINGS=1")
	cmd.Stdin = strings.NewReader(stdin)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	err := cmd.Run()
	return out.String(), err
}

// differs matches what varies between two runs of the same commands: times, ages, speeds, process
// IDs and generated names.
var differs = regexp.MustCompile(`\d{4}-\d\d-\d\d[T ][0-9:.]+( ?\+0000 UTC|Z)?|\d+ (seconds?|minutes?)( ago)?|Less than a second( ago)?|elapsed: +[0-9.]+ ?s|[0-9.]+ [KMG]?i?B/s|total: +[0-9.]+ [KMG]?i?B?|in: [0-9.]+m?s|[0-9.]+m?s\b`)

// TestRedirectEqualsContainerd: with cleave in containerd's place ctr gives the same results
// through it as with containerd itself, for images, content, snapshots, leases, tasks, transfers
// and events; and containerd is still notified about a pod from before.
func TestRedirectEqualsContainerd(t *testing.T) {
	t.Parallel()
	ctx := bounded(t)
	var id string
	r := redirect(ctx, t, cleave.Path(t), func(n *testnode.Node) {
		id = startWriter(ctx, t, n, testnode.Dial(t, n.Runtime.Endpoint()), "earlier", "sleep 1000")
	})
	// Names of the same length, for tables.
	want := r.course(ctx, t, r.To, "direct1")
	got := r.course(ctx, t, r.From, "through")
	failed := 0
	for _, said := range want {
		if strings.Contains(said, ": exit status ") {
			failed++
		}
	}
	// Content of another size than expected, a command that exits 7, a task that does not exist.
	if len(want) < 45 || failed != 3 {
		t.Errorf("%d commands were compared, of which %d failed directly, and 3 should:\n%s", len(want), failed, strings.Join(want, "\n"))
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("through cleave differs from direct (-direct +through):\n%s", diff)
	}

	events := r.events(ctx, t, "k8s.io")
	if _, err := testnode.Dial(t, "unix://"+r.From).Runtime.StopContainer(ctx, &runtimeapi.StopContainerRequest{ContainerId: id}); err != nil {
		t.Fatal(err)
	}
	eventually(ctx, t, "the end of a container that an earlier shim has", func() (string, bool) {
		said := events()
		return said, strings.Contains(said, "/tasks/exit") && strings.Contains(said, id)
	})
}

// events returns the output of `ctr events` so far, in all namespaces, through cleave. It returns
// when the stream is established.
func (r redirected) events(ctx context.Context, t *testing.T, namespace string) func() string {
	t.Helper()
	var mu sync.Mutex
	var said bytes.Buffer // guarded by mu
	ctx, cancel := context.WithCancel(ctx)
	cmd := exec.CommandContext(ctx, r.ctr, "--address", r.From, "--namespace", namespace, "events")
	cmd.Stdout = writer(func(p []byte) (int, error) {
		mu.Lock()
		defer mu.Unlock()
		return said.Write(p)
	})
	if err := cmd.Start(); err != nil {
		cancel()
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cancel()
		_ = cmd.Wait() //nolint:errcheck // it was killed
	})
	all := func() string {
		mu.Lock()
		defer mu.Unlock()
		return said.String()
	}
	n := 0
	eventually(ctx, t, "the stream of events", func() (string, bool) {
		n++
		if out, err := r.run(ctx, r.To, "direct1", "", "namespaces", "label", "direct1", fmt.Sprintf("probe=%d", n)); err != nil {
			return out, false
		}
		return all(), strings.Contains(all(), "/namespaces/update")
	})
	return all
}

type writer func([]byte) (int, error)

func (w writer) Write(p []byte) (int, error) { return w(p) }

// course runs the same commands against a socket, in a namespace of its own. Each gives a line with
// its output, without what varies from run to run.
func (r redirected) course(ctx context.Context, t *testing.T, socket, namespace string) []string {
	t.Helper()
	const image = node.BusyboxImage
	dir := t.TempDir()
	certs := filepath.Join(r.Run.Dir(), "certs")
	tar := filepath.Join(dir, "image.tar")
	var out []string
	step := func(stdin string, show func(string) string, args ...string) string {
		said, err := r.run(ctx, socket, namespace, stdin, args...)
		if show != nil {
			said = show(said)
		}
		own := strings.NewReplacer(dir, "DIR", namespace, "NAMESPACE")
		said = differs.ReplaceAllString(own.Replace(said), "~")
		out = append(out, fmt.Sprintf("%s: %v\n%s", own.Replace(strings.Join(args, " ")), err, said))
		return said
	}
	quiet := func(string) string { return "" } // progress output, which depends on time
	pids := func(s string) string { return regexp.MustCompile(`\b\d{2,}\b| +`).ReplaceAllString(s, "_") }
	labels := func(s string) string {
		all := strings.Split(strings.TrimSpace(s), ",")
		slices.Sort(all)
		return strings.Join(all, ",")
	}

	step("", nil, "version")
	step("", nil, "plugins", "ls")
	step("", nil, "namespaces", "create", namespace)
	step("", quiet, "images", "pull", "--hosts-dir", certs, "--platform", "linux/amd64", image)
	step("", quiet, "images", "pull", "--local", "--hosts-dir", certs, "--platform", "linux/amd64", node.PauseImage)
	step("", nil, "images", "ls")
	step("", nil, "images", "check")
	list := step("", nil, "content", "ls", "-q")
	for _, digest := range strings.Fields(list) {
		step("", func(s string) string { return fmt.Sprintf("%d bytes, %x", len(s), s[:min(len(s), 64)]) }, "content", "get", digest)
	}
	step("some content", nil, "content", "ingest", "--expected-size", "12", "some-ref")
	step("wrong content", nil, "content", "ingest", "--expected-size", "12", "wrong-ref")
	// Without --local ctr may exit before it has written the end of the file.
	step("", quiet, "images", "export", "--local", "--platform", "linux/amd64", tar, image)
	step("", quiet, "images", "import", "--platform", "linux/amd64", "--index-name", "docker.io/library/again:1", tar)
	step("", nil, "images", "tag", image, "docker.io/library/tagged:1")
	step("", labels, "images", "label", image, "a=b")
	step("", nil, "images", "ls", "-q")
	step("", nil, "leases", "create", "--id", "mine", "--expires", "1h")
	step("", nil, "leases", "ls")
	step("", nil, "snapshots", "ls")
	step("", nil, "snapshots", "prepare", "work")
	step("", nil, "snapshots", "commit", "done", "work")
	step("", nil, "snapshots", "info", "done")
	step("", nil, "snapshots", "usage")
	step("", nil, "snapshots", "rm", "done")
	step("", nil, "run", "-d", "--cgroup", "/"+r.Run.Cgroup()+"/equal", image, "one", "/bin/sleep", "1000")
	step("", pids, "tasks", "ls")
	step("", pids, "tasks", "ps", "one")
	step("", nil, "containers", "ls")
	step("hello", nil, "tasks", "exec", "--exec-id", "e", "one", "/bin/cat")
	step("", nil, "tasks", "exec", "--exec-id", "f", "one", "/bin/sh", "-c", "exit 7")
	step("", nil, "tasks", "pause", "one")
	step("", pids, "tasks", "ls")
	step("", nil, "tasks", "resume", "one")
	step("", nil, "run", "--rm", "--cgroup", "/"+r.Run.Cgroup()+"/equal", image, "two", "/bin/echo", "in front")
	step("", nil, "tasks", "kill", "-s", "SIGKILL", "one")
	step("", nil, "tasks", "delete", "--force", "one")
	step("", nil, "containers", "delete", "one")
	step("", nil, "tasks", "delete", "none")
	step("", nil, "leases", "rm", "mine")
	for _, name := range []string{image, node.PauseImage, "docker.io/library/tagged:1", "docker.io/library/again:1"} {
		step("", nil, "images", "rm", "--sync", name)
	}
	step("", nil, "content", "prune", "references")
	step("", nil, "images", "ls", "-q")
	step("", nil, "content", "ls", "-q")
	step("", nil, "snapshots", "ls")
	return out
}

// TestWaitingCallsOutliveHandovers: calls that wait for something outside of them go on through
// five handovers, of a cleave that gives the old process 5 s for its calls, and the old processes
// end.
func TestWaitingCallsOutliveHandovers(t *testing.T) {
	t.Parallel()
	need.Long(t)
	hasty, err := program.Build(t.Context(), t.TempDir(), false, "hasty")
	if err != nil {
		t.Fatal(err)
	}
	ctx := bounded(t)
	const namespace = "waits"
	r := redirect(ctx, t, hasty, func(*testnode.Node) {})
	if out, err := r.run(ctx, r.From, namespace, "", "images", "pull", "--hosts-dir", filepath.Join(r.Run.Dir(), "certs"), node.BusyboxImage); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	events := r.events(ctx, t, namespace)
	streams := watchEvents(ctx, t, "unix://"+r.From)
	type result struct {
		out string
		err error
	}
	foreground, waited := make(chan result, 1), make(chan result, 1)
	go func() {
		out, err := r.run(ctx, r.From, namespace, "", "run", "--rm", "--cgroup", "/"+r.Run.Cgroup()+"/waits", node.BusyboxImage, "one",
			"/bin/sh", "-c", "trap 'echo told; exit 7' TERM; while true; do sleep 0.1; done")
		foreground <- result{out, err}
	}()
	eventually(ctx, t, "the task", func() (string, bool) {
		out, err := r.run(ctx, r.To, namespace, "", "tasks", "ls")
		return fmt.Sprint(out, err), strings.Contains(out, "RUNNING")
	})
	conn, err := grpc.NewClient("unix://"+r.From, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close() //nolint:errcheck // end of test
	go func() {
		ctx := metadata.AppendToOutgoingContext(ctx, "containerd-namespace", namespace)
		exit, err := tasksapi.NewTasksClient(conn).Wait(ctx, &tasksapi.WaitRequest{ContainerID: "one"})
		waited <- result{fmt.Sprint(exit.GetExitStatus()), err}
	}()
	eventually(ctx, t, "the calls that wait", func() (string, bool) {
		s, err := r.inPlace.Status(ctx)
		return fmt.Sprint(s.Proxy.CallsInFlight, err), err == nil && s.Proxy.CallsInFlight >= 4 && streams.Load() == 1
	})

	began := time.Now()
	for i := range 5 {
		waitOld, err := r.inPlace.HandOver(ctx)
		if err == nil {
			err = waitOld(ctx)
		}
		if err != nil {
			t.Fatalf("handover %d: %v", i, err)
		}
	}
	time.Sleep(time.Until(began.Add(6 * time.Second))) //nolint:forbidigo // longer than the first process had for its calls
	select {
	case got := <-foreground:
		t.Errorf("the run in the foreground ended: %v\n%s", got.err, got.out)
	case got := <-waited:
		t.Errorf("the wait for a task ended: %v", got.err)
	default:
	}
	if out, err := r.run(ctx, r.From, namespace, "", "tasks", "kill", "-s", "SIGTERM", "one"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if got := <-foreground; !strings.Contains(got.out, "told") || got.err == nil || got.err.Error() != "exit status 7" {
		t.Errorf("the run in the foreground: %v, want exit status 7\n%s", got.err, got.out)
	}
	if got := <-waited; got.err != nil || got.out != "7" {
		t.Errorf("the wait for the task: status %s, %v, want 7", got.out, got.err)
	}
	eventually(ctx, t, "the event of the task's end", func() (string, bool) {
		return events(), strings.Contains(events(), "/tasks/exit")
	})
	if n := streams.Load(); n != 1 {
		t.Errorf("the stream of the CRI's events was opened %d times", n)
	}
	t.Logf("five handovers and the calls took %s", time.Since(began))
}
