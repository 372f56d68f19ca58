// Package leftovers gives a test node what months of use leave behind, and checks what `cleave status` and
// `cleave prune` make of it. It judges by containerd, the files and statfs(2). For integration tests.
package leftovers

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
)

// patience limits each wait.
const patience = 45 * time.Second

// Set is the leftovers of one node. Its methods are for the goroutine of the test.
type Set struct {
	t      *testing.T
	node   *node.Node
	client *pod.Client
	random *rand.Rand

	base   v1.Image
	shared []layer
	// layers are those above the base, by the name of their image.
	layers map[string][]layer
	// garbage are folders that have to go; kept has the checksums of files that have to stay.
	garbage []string
	kept    map[string]uint32
	// uncover removes the mounts that hide some of those, at least hiddenBytes on each disk.
	uncover     []func()
	hiddenBytes map[fsstats.Device]int64
}

// New returns an empty set. The same seed and calls give the same leftovers.
func New(t *testing.T, n *node.Node, seed uint64) *Set {
	t.Helper()
	s := &Set{
		t: t, node: n, client: testnode.Dial(t, n.Runtime.Endpoint()), random: rand.New(rand.NewPCG(seed, 1)),
		layers: map[string][]layer{}, kept: map[string]uint32{}, hiddenBytes: map[fsstats.Device]int64{},
	}
	var err error
	s.base, err = image.Busybox(t.Context(), image.Config{Files: map[string]string{"/etc/issue": "leftovers"}})
	testnode.Must(s.t, err)
	for i := range 3 {
		l, err := s.newLayer(fmt.Sprint("shared", i))
		testnode.Must(s.t, err)
		s.shared = append(s.shared, l)
	}
	return s
}

// LogsOfDeletedPod adds a pod's folder to the folder of pods' logs.
func (s *Set) LogsOfDeletedPod(logs string) {
	s.t.Helper()
	folder := filepath.Join(logs, "shop_deleted_"+s.uid())
	for _, name := range []string{"0.log", "0.log.20200101-000000"} {
		s.write(filepath.Join(folder, "app", name), 64<<10)
	}
	s.age(filepath.Join(folder, "app"))
	s.age(folder)
	s.garbage = append(s.garbage, folder)
}

// RotatedLogs adds older files to the log of a running container. They have to stay.
func (s *Set) RotatedLogs(log string) {
	s.t.Helper()
	for _, suffix := range []string{".20200101-000000.gz", ".20200102-000000"} {
		s.write(log+suffix, 256<<10)
		s.Keep(log + suffix)
	}
}

// ReleasedVolume adds the data of a claim that no pod has mounted to a folder. They have to stay.
func (s *Set) ReleasedVolume(folder string) {
	s.t.Helper()
	folder = filepath.Join(folder, "pvc-"+s.uid()+"_shop_archive")
	for _, name := range []string{"table", "core.1234", "app.log.1"} {
		s.write(filepath.Join(folder, name), 64<<10)
	}
	s.Keep(folder)
}

// MisleadDu adds data to a disk that du misses or counts twice: beneath a mount point, and in a reflink or a snapshot
// if the filesystem has them. Each is more than [Set.CheckBalance] tolerates, and all have to stay.
func (s *Set) MisleadDu(top string) {
	s.t.Helper()
	f, err := fsstats.NewProber().FilesystemOf(top)
	testnode.Must(s.t, err)
	least := max(int(f.UsedBytes)*(tolerancePercent+1)/100, 2<<20)
	at := func(name string) string { return filepath.Join(top, name) }

	s.write(at("mnt/early"), least)
	s.Keep(at("mnt"))
	testnode.Must(s.t, syscall.Mount("late", at("mnt"), "tmpfs", 0, "size=1m"))
	uncover := sync.OnceFunc(func() { testnode.Must(s.t, syscall.Unmount(at("mnt"), syscall.MNT_DETACH)) })
	s.uncover = append(s.uncover, uncover)
	s.hiddenBytes[f.Device] += int64(least)
	s.t.Cleanup(uncover)

	switch {
	case f.Type == "btrfs" && s.random.IntN(2) == 0:
		s.run("btrfs", "subvolume", "create", at("home"))
		s.write(at("home/in-both"), least)
		s.write(at("home/deleted"), least)
		s.run("btrfs", "subvolume", "snapshot", "-r", at("home"), at("backup"))
		testnode.Must(s.t, os.Remove(at("home/deleted")))
	case f.Type == "btrfs", f.Type == "xfs":
		s.write(at("home/in-both"), least)
		s.run("cp", "-a", "--reflink=always", at("home"), at("backup"))
	default:
		return
	}
	s.Keep(at("home"), at("backup"))
}

func (s *Set) uid() string {
	return fmt.Sprintf("%08x-0000-4000-8000-%012x", s.random.Uint32(), s.random.Uint32())
}

// content is random, and up to half as long again as asked for.
func (s *Set) content(leastBytes int) []byte {
	out := make([]byte, 0, 2*leastBytes)
	for size := leastBytes + s.random.IntN(leastBytes/2); len(out) < size; {
		out = binary.LittleEndian.AppendUint64(out, s.random.Uint64())
	}
	return out
}

// write makes an old file.
func (s *Set) write(path string, leastBytes int) {
	s.t.Helper()
	testnode.Must(s.t, os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, s.content(leastBytes), 0o600))
	s.age(path)
}

func (s *Set) age(path string) {
	s.t.Helper()
	then := time.Now().Add(-3 * time.Hour)
	testnode.Must(s.t, os.Chtimes(path, then, then))
}

func (s *Set) run(program string, args ...string) {
	s.t.Helper()
	if out, err := exec.CommandContext(s.t.Context(), program, args...).CombinedOutput(); err != nil {
		s.t.Fatalf("%s %q: %v\n%s", program, args, err, out)
	}
}

// Await waits until try succeeds. what completes "wait until ...".
func (s *Set) Await(what string, try func() error) {
	s.t.Helper()
	testnode.Await(s.t, what, patience, try)
}
