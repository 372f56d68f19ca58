package options

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	contentapi "github.com/containerd/containerd/api/services/content/v1"
	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	"google.golang.org/grpc/metadata"
	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/internal/node/upstream"
	"github.com/cleave-cri/cleave/lab/runtime"
	"github.com/cleave-cri/cleave/snapshot"
)

const leftoversOn = `
filesystems: {node: {size: 1Gi, inodes: 400000, type: ext4}}
cleave: {leftovers: true}
`

// A real crash loop, whose folder has 200 000 more messages. They are deleted, and the kubelet goes
// on showing the last one.
func TestManyMessages(t *testing.T) {
	const many = 200_000
	o := options(t)
	o.Configure = func(c *config.Config) { c.Measure = config.Default().Measure } // the lab's measures without a limit
	n := start(t, o, leftoversOn)
	uid := string(n.run("crashing", "echo last words >/dev/termination-log; exit 1").UID)
	lastWords := func() bool {
		for _, c := range n.pod("crashing").Status.ContainerStatuses {
			if end := c.LastTerminationState.Terminated; end != nil && strings.Contains(end.Message, "last words") {
				return true
			}
		}
		return false
	}
	testnode.AwaitTrue(n.t, "the pod has crashed", 2*time.Minute, lastWords)
	n.says("pause")
	testnode.Must(t, n.LeaveMessages(uid, "app", many))
	folder := filepath.Join(n.Cleave.Config().Filesystems.NodeFS, "pods", uid, "containers", "app")
	n.says("gc --dry-run", "200000 files")
	<-time.After(12 * time.Second)
	if left := len(glob(t, folder+"/*")); left <= many {
		t.Fatalf("a pause and a dry run left %d files", left)
	}

	status, err := n.Cleave.Status(t.Context())
	testnode.Must(t, err)
	before, err := runtime.ProcessorTime(status.PID)
	testnode.Must(t, err)
	_, inodes := n.available()
	began := time.Now()
	n.says("resume")
	testnode.AwaitTrue(n.t, "the messages are gone", 3*time.Minute, func() bool {
		<-time.After(200 * time.Millisecond)
		_, now := n.available()
		return now-inodes > many-100
	})
	took := time.Since(began)
	after, err := runtime.ProcessorTime(status.PID)
	testnode.Must(t, err)
	fmt.Printf("BENCH leftovers.messages.seconds %.1f s\nBENCH leftovers.messages.core %.1f %%\n", took.Seconds(), 100*float64(after-before)/float64(took))

	// The least that it can cost: the kernel's time for as many files, deleted in one go.
	testnode.Must(t, n.LeaveMessages("..", "bare", many))
	rm := exec.CommandContext(t.Context(), "rm", "-r", filepath.Join(n.Cleave.Config().Filesystems.NodeFS, "containers"))
	testnode.Must(t, rm.Run())
	fmt.Printf("BENCH leftovers.messages.core_of_rm %.1f %%\n", 100*float64(rm.ProcessState.SystemTime()+rm.ProcessState.UserTime())/float64(took))

	// A new kubelet knows the message only from its file.
	testnode.Must(t, n.Kubelet.Stop(t.Context()))
	testnode.Must(t, n.Kubelet.Start(t.Context()))
	n.run("after-the-restart", "sleep 9999")
	if left := glob(t, folder+"/*"); len(left) == 0 || len(left) > 10 || !lastWords() {
		t.Errorf("%d files are left, and the pod's status is %+v", len(left), n.pod("crashing").Status)
	}
	n.says("explain "+n.records(), "termination messages", "200000 files")
}

func TestOrphansOfARealStore(t *testing.T) {
	n := start(t, options(t), leftoversOn)
	conn, err := upstream.Connect(n.Runtime.Socket(), upstream.Plain(n.Runtime.Socket()))
	testnode.Must(t, err)
	t.Cleanup(func() { testnode.Must(t, conn.Close()) })
	ctx := metadata.AppendToOutgoingContext(t.Context(), "containerd-namespace", "k8s.io")
	content, snapshots := contentapi.NewContentClient(conn), snapshotsapi.NewSnapshotsClient(conn)

	download := func(ref string) {
		w, err := content.Write(ctx)
		testnode.Must(t, err)
		testnode.Must(t, w.Send(&contentapi.WriteContentRequest{Action: contentapi.WriteAction_WRITE, Ref: ref, Total: 2 << 20, Data: make([]byte, 1<<20)}))
		_, err = w.Recv()
		testnode.Must(t, err)
		testnode.Must(t, w.CloseSend())
		_, _ = w.Recv() //nolint:errcheck // waits for the end of the stream
	}
	download("broken-long-ago")
	then := time.Now().Add(-25 * time.Hour)
	for _, file := range glob(t, n.Runtime.Root()+"/io.containerd.content.v1.content/ingest/*/*") {
		if strings.HasSuffix(file, "edat") { // startedat, updatedat
			testnode.Must(t, os.WriteFile(file, []byte(then.Format(time.RFC3339)), 0o600))
		}
		testnode.Must(t, os.Chtimes(file, then, then))
	}
	download("broken-just-now")
	n.says("gc", "broken-long-ago")
	left, err := content.ListStatuses(ctx, &contentapi.ListStatusesRequest{})
	testnode.Must(t, err)
	if s := left.GetStatuses(); len(s) != 1 || s[0].GetRef() != "broken-just-now" {
		t.Errorf("downloads left: %v", s)
	}
	n.says("explain "+n.records(), "broken-long-ago", "no lease holds it")

	// A snapshot's age can't be set, so this is the deletion alone.
	store := snapshot.NewStore(conn, "k8s.io")
	for key, labels := range map[string]map[string]string{"unreferenced": nil, "a-root": {"containerd.io/gc.root": "yes"}} {
		_, err := snapshots.Prepare(ctx, &snapshotsapi.PrepareSnapshotRequest{Snapshotter: "overlayfs", Key: key, Labels: labels})
		testnode.Must(t, err)
		err = store.CollectSnapshot(t.Context(), "overlayfs", key)
		_, missing := snapshots.Stat(ctx, &snapshotsapi.StatSnapshotRequest{Snapshotter: "overlayfs", Key: key})
		if stays := labels != nil; (err != nil) != stays || (missing == nil) != stays {
			t.Errorf("snapshot %s: %v; then %v", key, err, missing)
		}
	}
}

// The kubelet is down when a pod ends, so its volume stays.
func TestVolumesOfEndedPodsStay(t *testing.T) {
	n := start(t, options(t), leftoversOn)
	p := n.run("ended", "dd if=/dev/zero of=/data/file bs=1M count=8; sleep 9999", func(s *corev1.PodSpec) {
		s.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}}
		s.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	})
	file := filepath.Join(n.Cleave.Config().Filesystems.NodeFS, "pods", string(p.UID), "volumes/kubernetes.io~empty-dir/data/file")
	written := func() bool { info, err := os.Stat(file); return err == nil && info.Size() == 8<<20 }
	testnode.AwaitTrue(n.t, "the pod has written", time.Minute, written)
	if out := n.says("orphans"); strings.Contains(out, "default/ended") {
		t.Errorf("a running pod's volume is listed:\n%s", out)
	}
	testnode.Must(t, n.Kubelet.Stop(t.Context()))
	client := testnode.Dial(t, n.Runtime.Endpoint())
	sandboxes, err := client.Runtime.ListPodSandbox(t.Context(), &runtimeapi.ListPodSandboxRequest{})
	testnode.Must(t, err)
	for _, s := range sandboxes.GetItems() {
		_, err := client.Runtime.StopPodSandbox(t.Context(), &runtimeapi.StopPodSandboxRequest{PodSandboxId: s.GetId()})
		testnode.Must(t, err)
	}
	n.says("gc")
	if n.says("orphans", "default/ended", "8.0Mi", "never deletes"); !written() {
		t.Error("the volume was deleted")
	}
}
