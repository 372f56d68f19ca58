package explain

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Cause says how much an owner has taken of the filesystem of a record's decision, and what protects it.
func Cause(r record.Record, g engine.Grower) string {
	t := newExplainer(r)
	text := t.grown(g)
	if g.Kind == engine.PodGrower && r.Leaving(g.UID) {
		return text + "; it is being evicted"
	}
	if b := t.bar(g.UID); b != nil {
		text += "; it is spared: " + cmp.Or(protection(b.Why), RateLimit(*b))
	}
	return text
}

// grown says how much an owner has grown, or what it holds.
func (t *explainer) grown(g engine.Grower) string {
	signal := t.r.Decision.Threshold.Signal
	if g.AboveRequest > 0 {
		return fmt.Sprintf("%s holds %s more than it requests", t.name(g.UID), amount(signal, g.AboveRequest))
	}
	name := map[engine.GrowerKind]string{
		engine.HostGrower: "usage outside pods", engine.RuntimeGrower: "usage by images and ended pods", engine.EarlierGrower: "data that pods wrote earlier to hostPaths or local volumes",
	}[g.Kind]
	text := fmt.Sprintf("%s grew by %s in the last %s", cmp.Or(name, t.name(g.UID)), amount(signal, g.Grown), termtext.Roughly(t.r.Input.Now.Sub(g.Since).Seconds()))
	if g.Lasting {
		text += " in a hostPath or local volume"
	}
	if g.Rate > 0 {
		text += ", now by " + amount(signal, g.Rate) + " a second"
	}
	return text
}

// bar is what protects a pod; nil if nothing does.
func (t *explainer) bar(uid string) *engine.Bar {
	if i := slices.IndexFunc(t.r.Decision.Barred, func(b engine.Bar) bool { return b.UID == uid }); i >= 0 {
		return &t.r.Decision.Barred[i]
	}
	return nil
}

// causes are those on the filesystem of the decision. assessed is false for the kubelet's policy, and in records of
// earlier engines.
func (t *explainer) causes() (_ []engine.Grower, assessed bool) {
	if a := t.r.Config.Assessed(t.r.Next, t.r.Decision, t.r.Decision.Threshold.Signal); a != nil {
		return a.Causes, true
	}
	return nil, false
}

// bystander says that a pod is known not to be a cause.
func (t *explainer) bystander(uid string) bool {
	causes, assessed := t.causes()
	return assessed && !slices.ContainsFunc(causes, func(g engine.Grower) bool { return g.UID == uid })
}
