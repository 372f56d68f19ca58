package record

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/engine"
)

// Difference is a place where this engine's decision differs from the recorded one.
type Difference struct {
	// Path is the place, such as Decision.Victim.UID.
	Path string
	// Recorded and Now are the two values as JSON; empty for none.
	Recorded, Now string
}

func (d Difference) String() string {
	shown := func(s string) string {
		switch {
		case s == "":
			return "nothing"
		case len(s) > 200:
			return s[:200] + "…"
		default:
			return s
		}
	}
	return fmt.Sprintf("%s: recorded %s, now %s", d.Path, shown(d.Recorded), shown(d.Now))
}

// Replay makes the decision of a record again from the same input, and lists the differences: none
// if the same engine version wrote it.
func Replay(r Record) ([]Difference, error) {
	return compare(r, Again(r))
}

// Again is the record that this engine makes of the same input. The outcome (figures after the
// reclaim, actual bytes, errors, evicted pods) stays as it was.
func Again(r Record) Record {
	again := r
	again.Engine = engine.Version
	if r.Pass() {
		again.Next, again.Decision = r.Config.Sync(r.State, r.Input)
	}
	again.Steps = slices.Clone(r.Steps)
	for i := range again.Steps {
		items, ok := again.Steps[i].items()
		if !ok {
			continue
		}
		for j := range items {
			if k := slices.IndexFunc(r.Steps[i].Items, func(it Item) bool { return it.ID == items[j].ID }); k >= 0 {
				outcome := r.Steps[i].Items[k]
				outcome.Rule, outcome.ExpectedBytes = items[j].Rule, items[j].ExpectedBytes
				items[j] = outcome
			}
		}
		again.Steps[i].Items = items
	}
	if r.Verdict != nil {
		again.Verdict = &Verdict{Freed: r.Verdict.Freed}
		state := again.Next
		state.Freed = r.Verdict.Freed
		again.Verdict.Resolved, again.Verdict.Still = r.Config.Resolved(state, again.Decision, r.After)
	}
	return again
}

// compare compares what an engine decides. The input is the same.
func compare(recorded, now Record) ([]Difference, error) {
	type decided struct {
		Next     engine.State
		Decision engine.Decision
		Steps    [][]Item
		Verdict  *Verdict
	}
	var texts [2][]byte
	for i, r := range []Record{recorded, now} {
		d := decided{Next: r.Next, Decision: r.Decision, Verdict: r.Verdict}
		for _, s := range r.Steps {
			d.Steps = append(d.Steps, s.Items)
		}
		var err error
		if texts[i], err = json.Marshal(d); err != nil {
			return nil, fmt.Errorf("compare records: %w", err)
		}
	}
	if bytes.Equal(texts[0], texts[1]) {
		return nil, nil
	}
	var trees [2]any
	for i, text := range texts {
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.UseNumber()
		if err := decoder.Decode(&trees[i]); err != nil {
			return nil, fmt.Errorf("compare records: %w", err)
		}
	}
	evenOut(trees[:], recorded.Engine)
	var out []Difference
	differ(&out, "", trees[0], trees[1])
	return out, nil
}

// The first engines that list the kinds of reclaim in the order of [engine.GarbageKinds], and that say how a victim goes.
const byLossSince, inPassSince = 13, 15

// evenOut removes from a tree what would be a difference in every record of an older engine, and hide the others.
func evenOut(tree any, version int) {
	switch tree := tree.(type) {
	case []any:
		for _, v := range tree {
			evenOut(v, version)
		}
	case map[string]any:
		if kinds, ok := tree["Reclaim"].([]any); ok && version < byLossSince {
			slices.SortFunc(kinds, func(a, b any) int { return strings.Compare(text(a), text(b)) })
		}
		if version < inPassSince {
			for _, key := range []string{"InPass", "WithPressure", "Deferred", "Divert", "HoldReplacement"} {
				delete(tree, key)
			}
		}
		evenOut(slices.Collect(maps.Values(tree)), version)
	}
}

// differ walks two trees. An empty list equals a missing one, and "1Gi" equals "1073741824".
func differ(out *[]Difference, path string, a, b any) {
	switch x := a.(type) {
	case map[string]any:
		if y, ok := b.(map[string]any); ok {
			both := maps.Clone(x)
			maps.Copy(both, y)
			for _, key := range slices.Sorted(maps.Keys(both)) {
				differ(out, strings.TrimPrefix(path+"."+key, "."), x[key], y[key])
			}
			return
		}
	case []any:
		if y, ok := b.([]any); ok {
			for i := range max(len(x), len(y)) {
				differ(out, fmt.Sprintf("%s[%d]", path, i), at(x, i), at(y, i))
			}
			return
		}
	}
	if empty(a) && empty(b) || text(a) == text(b) || sameAmount(a, b) {
		return
	}
	*out = append(*out, Difference{Path: path, Recorded: text(a), Now: text(b)})
}

func at(list []any, i int) any {
	if i < len(list) {
		return list[i]
	}
	return nil
}

func empty(v any) bool {
	switch v := v.(type) {
	case nil:
		return true
	case []any:
		return len(v) == 0
	case map[string]any:
		return len(v) == 0
	default:
		return false
	}
}

func sameAmount(a, b any) bool {
	x, ok := a.(string)
	y, also := b.(string)
	if !ok || !also {
		return false
	}
	p, err := engine.ParseQuantity(x)
	if err != nil {
		return false
	}
	q, err := engine.ParseQuantity(y)
	return err == nil && p.Cmp(q) == 0
}

func text(v any) string {
	if v == nil {
		return ""
	}
	out, err := json.Marshal(v)
	if err != nil {
		return fmt.Sprint(v)
	}
	return string(out)
}
