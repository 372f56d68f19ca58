package cluster_test

import (
	"bufio"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/lab/image"
)

// TestBenchDisks measures a second disk with cleave beside what people do without it.
func TestBenchDisks(t *testing.T) {
	b := newLifeBed(t)
	var layers []image.Layer
	for i := range 10 {
		layers = append(layers, image.Layer{Name: fmt.Sprint("part-", i), Bytes: 256 << 20, Files: 2000})
	}
	t.Run("pull", func(t *testing.T) { b.benchPulls(t, b.push(t, "small", layers[0])) })
	t.Run("copy", func(t *testing.T) { b.benchCopiedDisk(t, b.push(t, "gibibyte", layers[:4]...)) })
	t.Run("move", func(t *testing.T) {
		ref := b.push(t, "large", layers...)
		for _, f := range []form{imagesApart, bothApart} {
			t.Run(f.name, func(t *testing.T) { b.benchMove(t, f, ref) })
		}
	})
}

func bench(name string, value float64, unit string) {
	fmt.Printf("BENCH disks.%s %.3f %s\n", name, value, unit)
}

func seconds(do func()) float64 {
	began := time.Now()
	do()
	return time.Since(began).Seconds()
}

// benchPulls pulls on each node in turn, through the kubelet's endpoint, with nothing left to write from the pull before.
// A ratio is the median of those within a round. That of a second plain node is the noise.
func (b lifeBed) benchPulls(t *testing.T, ref string) {
	const rounds, plain = 25, "/run/containerd/containerd.sock"
	names, endpoints := []string{"mount", "noise", "images", "both"}, []string{plain, plain, "/run/crio/crio.sock", "/run/cleave/cleave.sock"}
	nodes := make([]lifeNode, len(names))
	sideBySide([]form{plainMount, plainMount, imagesApart, bothApart}, func(i int, f form) { nodes[i] = b.join(t, "pull-"+names[i], f, nodeSpec{}) })
	times := make([][]float64, len(nodes))
	for round := range rounds {
		for turn := range nodes {
			i := (round + turn) % len(nodes)
			times[i] = append(times[i], seconds(func() {
				nodes[i].sh("crictl -r unix://" + endpoints[i] + " -i unix://" + endpoints[i] + " pull " + ref)
			}))
			nodes[i].sh("crictl rmi " + ref + "; sleep 1; sync")
		}
	}
	median := func(values []float64) float64 { return slices.Sorted(slices.Values(values))[rounds/2] }
	t.Logf("the seconds of %v: %.2f", names, times)
	bench("pull.mount", median(times[0]), "s")
	for i := 1; i < len(nodes); i++ {
		for round, took := range times[0] {
			times[i][round] /= took
		}
		bench("pull."+names[i]+".ratio", median(times[i]), "ratio")
	}
}

// benchCopiedDisk times a pod from its creation until it runs, on a node that pulls its image and on one with a copy of that
// node's image disk.
func (b lifeBed) benchCopiedDisk(t *testing.T, ref string) {
	first := b.join(t, "pulls", imagesApart, nodeSpec{diskMiB: 4096})
	pulled := seconds(func() { first.start("app", ref, idle) })
	files := first.files("app")
	first.sh("systemctl stop kubelet containerd; sync")
	second := b.join(t, "inherits", imagesApart, nodeSpec{diskMiB: 4096, copyOf: first.Path("/disks/a")})
	second.sh("sync")
	copied := seconds(func() { second.has("app", ref) })
	if second.files("app") != files {
		t.Error("the files differ from those of the pulled image")
	}
	bench("start.pulled", pulled, "s")
	bench("start.copied", copied, "s")
	bench("start.ratio", copied/pulled, "ratio")
}

// benchMove times the steps of an install that copy, and the restart of containerd that completes the move. `cp -a` copies the
// same files before and after. It is followed by a sync, without which the old files could not be deleted.
func (b lifeBed) benchMove(t *testing.T, f form, ref string) {
	n := b.boot(t, "move-"+f.name, f, nodeSpec{rootMiB: 8192, diskMiB: 8192})
	must(t, n.Join(t.Context()))
	n.start("old", ref, appends)
	plain := func(from string) (copying, syncing float64) {
		n.sh("sync")
		copying = seconds(func() { n.sh("cp -a " + from + " /disks/empty/copy") })
		syncing = seconds(func() { n.sh("sync -f /disks/empty") })
		n.sh("rm -r /disks/empty/copy; sync")
		return copying, syncing
	}
	mib := n.out("du -smx /var/lib/containerd | cut -f1")
	copying, syncing := plain("/var/lib/containerd")

	cmd := n.Command(t.Context(), append([]string{"cleave", "install", "--yes"}, strings.Fields(f.flags)...)...)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	began, last, step, took := time.Now(), time.Now(), "", map[string]float64{}
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if line := lines.Text(); !strings.HasPrefix(line, " ") {
			took[step], last, step = took[step]+time.Since(last).Seconds(), time.Now(), ""
			if strings.HasPrefix(line, "copy ") {
				step = "copy"
			} else if strings.HasPrefix(line, "restart containerd") || strings.HasPrefix(line, "make containerd") {
				step = "restart"
			}
		}
	}
	must(t, cmd.Wait())
	whole := time.Since(began).Seconds()
	if harm := n.harmed("old"); len(harm) > 0 || took["copy"] == 0 || took["restart"] == 0 {
		t.Errorf("the steps took %v, and the running pod is %v", took, harm)
	}
	again, syncingAgain := plain("/disks/a")
	copying, syncing = (copying+again)/2, (syncing+syncingAgain)/2
	t.Log("moved", mib, "MiB")
	name, moving := "move."+f.name, took["copy"]+took["restart"]
	bench(name+".cp", copying, "s")
	bench(name+".cp_sync", copying+syncing, "s")
	bench(name+".containerd_down", took["restart"], "s")
	bench(name+".install", whole, "s")
	bench(name+".ratio_cp", moving/copying, "ratio")
	bench(name+".ratio_cp_sync", moving/(copying+syncing), "ratio")
}
