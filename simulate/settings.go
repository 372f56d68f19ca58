package simulate

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/sim"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/lab/scenario"
)

// simulatorOnly marks a setting that no configuration of a node gives.
const simulatorOnly = " (simulator only: `cleave serve` does not do this)"

// ownSettings describes what a scenario sets for one profile alone.
func ownSettings(s *scenario.Scenario, profile sim.Profile) (out []string) {
	if profile != sim.CleaveProfile {
		return nil
	}
	add := func(set bool, format string, args ...any) {
		if set {
			out = append(out, fmt.Sprintf(format, args...))
		}
	}
	c, served := s.Cleave, reflect.ValueOf(engine.Cleave())
	add(c.LastResort != nil, "lastResort: the kubelet's thresholds are changed to %s"+simulatorOnly, thresholds(c.LastResort))
	for _, name := range slices.Sorted(maps.Keys(c.Options)) {
		add(c.Options[name] != served.FieldByName(name).Bool(), "options.%s: %t"+simulatorOnly, name, c.Options[name])
	}
	add(c.LogBudgetBytes != 0, "logBudget: %s"+simulatorOnly, termtext.Bytes(uint64(max(0, c.LogBudgetBytes))))
	add(c.OwnerPerHour != 0, "ownerPerHour: %d"+simulatorOnly, c.OwnerPerHour)
	add(c.PerHour != 0, "perHour: %d"+simulatorOnly, c.PerHour)
	add(len(c.Keep) > 0, "images.keep: %s", termtext.Name(strings.Join(c.Keep, ", ")))
	add(c.RoomBeforePull, "images.roomBeforePull: true")
	add(c.Leftovers, "reclaim.leftovers: true")
	return out
}

func thresholds(list []engine.Threshold) string {
	texts := make([]string, len(list))
	for i, t := range list {
		texts[i] = t.String()
	}
	return cmp.Or(strings.Join(texts, ", "), "none")
}

// writeSettings comes before the outcome, which can't be judged without them.
func writeSettings(w *termtext.Writer, settings []string) {
	if len(settings) > 0 {
		w.Printf("Set for the cleave profile alone:\n  %s\n\n", strings.Join(settings, "\n  "))
	}
}
