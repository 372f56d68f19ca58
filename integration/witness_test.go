package integration

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/pod"
)

// witness is a container that counts.
type witness struct {
	client *pod.Client
	pod    string
	id     string
	pid    int
	// started is when its process started, in clock ticks since the boot.
	started string
	// upper is the folder that it writes to, count its last number.
	upper string
	count int
}

func startWitness(ctx context.Context, t *testing.T, n *testnode.Node, client *pod.Client, ref string) witness {
	t.Helper()
	p := testnode.Sandbox(ctx, t, client, n.PodSpec("witness"))
	w := witness{client: client, pod: p.ID}
	var err error
	w.id, err = p.Start(ctx, pod.ContainerSpec{Name: "c", Image: ref, Command: []string{"sh", "-c",
		"i=0; while :; do i=$((i+1)); echo $i > /next; mv /next /count; sleep 0.2; done"}})
	if err != nil {
		t.Fatal(err)
	}
	if w.upper, err = n.Runtime.UpperOf(w.id); err != nil {
		t.Fatal(err)
	}
	w.pid, w.started = containerProcess(ctx, t, w.client.Runtime, w.id)
	w.advance(ctx, t)
	return w
}

// containerProcess is a container's pid according to the CRI, and when that process was started
// (proc(5), stat, field 22).
func containerProcess(ctx context.Context, t *testing.T, runtime runtimeapi.RuntimeServiceClient, id string) (pid int, started string) {
	t.Helper()
	answer, err := runtime.ContainerStatus(ctx, &runtimeapi.ContainerStatusRequest{ContainerId: id, Verbose: true})
	if err != nil {
		t.Fatal(err)
	}
	var info struct {
		PID int `json:"pid"`
	}
	if err := json.Unmarshal([]byte(answer.GetInfo()["info"]), &info); err != nil {
		t.Fatal(err)
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", info.PID))
	if err != nil {
		t.Fatalf("the container's process: %v", err)
	}
	_, rest, _ := strings.Cut(string(stat), ") ")
	return info.PID, strings.Fields(rest)[22-3]
}

// advance waits until it has counted on, as seen in its own files.
func (w *witness) advance(ctx context.Context, t *testing.T) {
	t.Helper()
	eventually(ctx, t, "the container to count on", func() (string, bool) {
		text, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(w.pid), "root", "count"))
		if err != nil {
			return err.Error(), false
		}
		n, err := strconv.Atoi(strings.TrimSpace(string(text)))
		if err != nil || n <= w.count {
			return fmt.Sprintf("%q, %d before", text, w.count), false
		}
		w.count = n
		return "", true
	})
}

func (w *witness) undisturbed(ctx context.Context, t *testing.T) {
	t.Helper()
	if pid, started := containerProcess(ctx, t, w.client.Runtime, w.id); pid != w.pid || started != w.started {
		t.Errorf("the container that stays is process %d, started at %s; it was %d, started at %s", pid, started, w.pid, w.started)
	}
	w.advance(ctx, t)
}
