package random

import (
	"fmt"
	"math/rand/v2"
	"time"
)

const (
	// mostMiBPerSecond keeps a writer from filling the disk completely between two passes of the kubelet.
	mostMiBPerSecond = 24
	// mostAtOnceMiB limits a spike, and the images of one ingredient.
	mostAtOnceMiB = 160
)

// Generate returns scenario number n of a seed: some bystanders, perhaps a pod with much old data, and up to three
// ingredients that together want between half and three times the room.
func Generate(seed, n int) Scenario {
	g := generator{Rand: rand.New(rand.NewPCG(uint64(seed), uint64(n)))}
	s := Scenario{
		Name: fmt.Sprint("random-", n), RoomMiB: g.between(40, 120), ParallelPulls: g.chance(40),
		Phase: time.Duration(g.IntN(10))*time.Second + time.Second/2,
	}
	if g.chance(30) {
		s.RoomMiB = g.between(200, 400)
	}
	for range g.between(2, 3) {
		g.bystander()
	}
	if g.chance(35) {
		g.holder()
	}
	percent := g.between(130, 300)
	if g.chance(25) {
		percent = g.between(50, 85)
	}
	left := min(s.RoomMiB*percent/100, s.RoomMiB+300)
	for more := pick(&g, 0, 0, 1, 1, 2); more >= 0; more-- {
		share := left
		if more > 0 {
			share = left * g.between(40, 80) / 100
		}
		left -= share
		pick(&g, g.writer, g.writer, g.writer, g.badPod, g.badPod, g.spike, g.spike, g.rollout, g.arrivals, g.arrivals, g.lasting)(max(share, 16))
	}
	s.Workloads = g.workloads
	s.NoSpare = g.chance(25)
	s.Soft = g.chance(20)
	s.SecondDisk = g.chance(20)
	return s
}

type generator struct {
	*rand.Rand

	workloads []Workload
}

func (g *generator) between(least, most int) int { return least + g.IntN(most-least+1) }
func (g *generator) chance(percent int) bool     { return g.IntN(100) < percent }
func pick[T any](g *generator, from ...T) T      { return from[g.IntN(len(from))] }

func (g *generator) server() Kind { return pick(g, Deployment, Deployment, StatefulSet, DaemonSet) }

func (g *generator) anyKind() Kind {
	if g.chance(30) {
		return Job
	}
	return g.server()
}

// draft is a workload with the settings that don't depend on what it does.
func (g *generator) draft(role string, kind Kind, replicas int) Workload {
	w := Workload{
		Name: fmt.Sprint(role, len(g.workloads)+1), Kind: kind, Replicas: replicas,
		Priority: pick(g, "", "", "", Low, High), Place: pick(g, Layer, EmptyDir), IgnoresTerm: g.chance(20),
	}
	switch kind {
	case Job:
		w.Arrives, w.Shards, w.WorkSeconds, w.BackoffLimit = g.between(1, 10), replicas, g.between(4, 15), pick(g, 0, 2, 6, 6)
	case DaemonSet:
		w.Replicas = 1
	default:
		w.Budget = pick(g, "", "", "", "", "1", "0")
	}
	return w
}

// add gives a workload no request, one that covers its data, or one that is too small.
func (g *generator) add(w Workload) {
	uses := w.OldMiB + w.Write.MiB + 4
	w.RequestMiB = pick(g, 0, 0, 0, uses*5/4, uses/3)
	w.SlowRegistry = w.ImageMiB > 0 && w.ImageMiB < mostAtOnceMiB/2 && g.chance(50)
	g.workloads = append(g.workloads, w)
}

// growth takes mib, shared by some pods.
func (g *generator) growth(mib, pods int) Write {
	return Write{At: g.between(3, 15), MiB: mib / pods, Seconds: max(g.between(4, 30), mib/mostMiBPerSecond+1)}
}

func (g *generator) bystander() {
	w := g.draft("app", g.anyKind(), pick(g, 1, 1, 1, 2))
	if w.Kind == Job {
		w.Arrives, w.WorkSeconds = g.between(1, 25), g.between(15, 30)
	} else {
		w.OldMiB = g.between(1, smallMiB)
	}
	g.add(w)
}

// holder has much old data, and may still add a little.
func (g *generator) holder() {
	w := g.draft("holder", g.server(), 1)
	w.OldMiB = g.between(150, 1000)
	if g.chance(40) {
		w.Write = Write{MiB: 2, Seconds: 45}
	}
	g.add(w)
}

// writer grows in all its pods and then stops. After an eviction it starts over.
func (g *generator) writer(mib int) {
	w := g.draft("writer", g.anyKind(), pick(g, 1, 1, 1, 2, 3))
	w.Write = g.growth(mib, w.Replicas)
	if g.chance(40) {
		w.Arrives = w.Write.At
	}
	if w.Arrives == 0 {
		w.OldMiB = pick(g, 0, g.between(10, 60))
	}
	g.add(w)
}

// badPod is a workload of which one pod grows.
func (g *generator) badPod(mib int) {
	w := g.draft("onebad", g.anyKind(), g.between(1, 3))
	w.Write = g.growth(mib, 1)
	w.Write.Once = true
	if w.Kind == Job {
		w.Shards, w.WorkSeconds = 2*w.Replicas, g.between(6, 10)
	}
	g.add(w)
}

// spike holds a temporary file for some seconds.
func (g *generator) spike(mib int) {
	w := g.draft("spike", g.anyKind(), 1)
	w.Write = Write{At: g.between(15, 35), MiB: min(mib, mostAtOnceMiB), Seconds: pick(g, 0, 0, 3), HoldSeconds: pick(g, 1, 2, 3, 3, 8, 15)}
	g.add(w)
}

func (g *generator) rollout(mib int) {
	w := g.draft("rollout", g.server(), pick(g, 1, 1, 2))
	w.ImageMiB, w.RollsOut, w.IgnoresTerm = min(mib, mostAtOnceMiB), g.between(1, 25), false
	g.add(w)
}

// arrivals are workloads that come together, each with an image to pull. They are 2 s apart, or chance would decide
// on each side whose pull has to wait for the others.
func (g *generator) arrivals(mib int) {
	count, at := g.between(1, 3), g.between(1, 25)
	for i := range count {
		w := g.draft("new", g.anyKind(), 1)
		w.ImageMiB, w.Arrives = min(mib, mostAtOnceMiB)/count, at+2*i
		g.add(w)
	}
}

// lasting writes data that no eviction frees.
func (g *generator) lasting(mib int) {
	if g.chance(50) {
		g.workloads = append(g.workloads, Workload{Name: fmt.Sprint("service", len(g.workloads)+1), Kind: Service, Write: g.growth(mib, 1)})
		return
	}
	w := g.draft("hostpath", g.anyKind(), 1)
	w.Place, w.Write = HostPath, g.growth(mib, 1)
	g.add(w)
}
