package prune

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot/registry"
)

// Without any one fact a plain prune deletes nothing more. If it deletes less, it names a problem.
func TestAMissingFactAddsNothing(t *testing.T) {
	t.Parallel()
	facts := []string{"pods", "settings", "static pods", "a.example", "store", "a namespace", "containers", "open files"}
	mattered := map[string]bool{}
	for seed := range uint64(300) {
		n := newRandomNode(t, rand.New(rand.NewPCG(seed, 0)))
		whole := n.plan(t.Context())
		for _, n.withheld = range facts {
			p := n.plan(t.Context())
			for _, item := range p.Items {
				if !slices.ContainsFunc(whole.Items, func(i Item) bool { return i.ID == item.ID }) {
					t.Fatalf("seed %d: only without %s it deletes %s (%s)", seed, n.withheld, item.Name, item.Kind)
				}
			}
			if most, bounded := p.Unsure(""); bounded && p.Items.Frees("").Plus(most).Bytes < whole.Items.Frees("").Bytes {
				t.Fatalf("seed %d: without %s it takes %d bytes for the most that it lacks", seed, n.withheld, most.Bytes)
			}
			if len(p.Items) == len(whole.Items) {
				continue
			}
			if mattered[n.withheld] = true; slices.Equal(p.Problems, whole.Problems) {
				t.Fatalf("seed %d: without %s it deletes less, and does not say why: %q", seed, n.withheld, p.Problems)
			}
		}
	}
	if len(mattered) != len(facts) {
		t.Errorf("only these facts have mattered: %v", mattered)
	}
}

func TestWhatCountsAsEvidenceForAPull(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		answer              registry.Answer
		collectionOff       bool
		unanswered, refused string
		want                reclaim.Kind
		says                string
	}{
		"the registry has it":            {answer: registry.Present, collectionOff: true, want: reclaim.PullableImages},
		"it lacks it":                    {answer: registry.Missing, want: reclaim.UnpullableImages, says: "not found"},
		"it is down":                     {answer: registry.Unreachable, want: reclaim.UnpullableImages, says: "can't be reached"},
		"it is late":                     {want: reclaim.UncheckedImages, says: "no answer"},
		"it is private":                  {answer: registry.Private, want: reclaim.PullableImages, says: "not checked"},
		"private, and images are kept":   {answer: registry.Private, collectionOff: true, want: reclaim.UncheckedImages, says: "collection is off"},
		"its mirrors are unknown":        {answer: registry.NotAsked, want: reclaim.PullableImages, says: "config_path"},
		"a pod does not reach it":        {answer: registry.Present, unanswered: "nginx", want: reclaim.UnpullableImages, says: "pull of a pod"},
		"a pod does not reach another":   {answer: registry.Present, unanswered: "docker.io:5000/nginx", want: reclaim.PullableImages},
		"a pod has an invalid name":      {answer: registry.Present, unanswered: "NOT A NAME", want: reclaim.PullableImages},
		"a pod is denied this image":     {answer: registry.Present, refused: "shop/app:1", want: reclaim.UnpullableImages, says: "a pod fails"},
		"another tag is missing":         {answer: registry.Present, refused: "shop/app:2", want: reclaim.PullableImages},
		"private, and a tag is denied":   {answer: registry.Private, refused: "shop/app:2", want: reclaim.UnpullableImages, says: "a pod fails"},
		"private, and another is denied": {answer: registry.Private, refused: "shop/db:2", want: reclaim.PullableImages, says: "not checked"},
	} {
		n := newRandomNode(t, rand.New(rand.NewPCG(0, 0)))
		image, _ := n.addImage("docker.io", "shop/app", true)
		n.answers[image], n.failing = tc.answer, reclaim.FailingPulls{Unanswered: []string{tc.unanswered}, Refused: []string{tc.refused}}
		if n.settings.ImageGCHighPercent.Value = 85; tc.collectionOff {
			n.settings.ImageGCHighPercent.Value = 100
		}
		all := n.plan(t.Context()).survey.Garbage
		g := all[slices.IndexFunc(all, func(g reclaim.Garbage) bool { return g.Name == image })]
		if g.Kind != tc.want || !strings.Contains(g.Doubt, tc.says) || tc.says == "" && g.Doubt != "" {
			t.Errorf("%s: it counts as %s: %q", name, g.Kind, g.Doubt)
		}
	}
}

func TestEachKindOfTheEngineIsDescribed(t *testing.T) {
	t.Parallel()
	named := slices.DeleteFunc(engine.GarbageKinds(), func(k engine.GarbageKind) bool { return k.Name == "" })
	for _, k := range named {
		if words, ok := kinds[reclaim.Kind(k.Name)]; !ok || k.Loss == engine.LosesData && words.price == "" {
			t.Errorf("%s has no words, or does not name its loss", k.Name)
		}
	}
	if len(named) != len(kinds) {
		t.Errorf("%d kinds are described, and the engine has %d", len(kinds), len(named))
	}
}
