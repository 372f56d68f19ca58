package scenario

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/cleave-cri/cleave/config/strict"
	"github.com/cleave-cri/cleave/engine"
)

func (p *parser) noSignal(key *yaml.Node, path string) {
	var names []string
	for _, signal := range engine.Signals() {
		names = append(names, string(signal))
	}
	if best := strict.Closest(key.Value, names); best != "" {
		p.Fault(key, path, "there is no such signal; did you mean %s?", best)
		return
	}
	p.Fault(key, path, "there is no such signal; there are %s", strings.Join(names, ", "))
}

// signals reads a map of the kubelet's configuration, in the form that engine parses.
func (p *parser) signals(to *map[string]string) func(*yaml.Node, string) {
	return func(n *yaml.Node, path string) {
		*to = map[string]string{}
		p.Keys(n, path, "this", func(key, value *yaml.Node, path string) {
			if !engine.Signal(key.Value).Valid() {
				p.noSignal(key, path)
				return
			}
			var text string
			if value.Kind == yaml.ScalarNode && p.Plain(value, path) {
				text = value.Value // the kubelet accepts both 10Gi and 1000
				if len(text) > maxThreshold || engine.Endless(text) {
					p.Fault(value, path, "%s is not an amount such as 10Gi, 5%% or 1m", strict.Shown(text))
					return
				}
			} else {
				p.Fault(value, path, "must be one value, not %s", strict.KindOf(value))
				return
			}
			(*to)[key.Value] = text
			p.places[strings.TrimPrefix(path, "kubelet.")] = value
		})
	}
}

func (p *parser) kubelet(k *Kubelet) func(*yaml.Node, string) {
	return func(n *yaml.Node, path string) {
		var set engine.Settings
		reads, maxGrace := "", 0
		p.keys(n, path, keys{
			{"evictionHard", p.signals(&set.Hard)},
			{"evictionSoft", p.signals(&set.Soft)},
			{"evictionSoftGracePeriod", p.signals(&set.SoftGrace)},
			{"evictionMinimumReclaim", p.signals(&set.MinReclaim)},
			{"evictionPressureTransitionPeriod", p.duration(&k.PressureTransitionPeriod)},
			{"evictionMaxPodGracePeriod", p.integer(&maxGrace)},
			{"imageGCHighThresholdPercent", p.percent(&k.ImageGCHighPercent)},
			{"imageGCLowThresholdPercent", p.percent(&k.ImageGCLowPercent)},
			{"imageMinimumGCAge", p.duration(&k.ImageMinimumAge)},
			{"imageMaximumGCAge", p.duration(&k.ImageMaximum)},
			{"containerLogMaxSize", p.bytes(&k.ContainerLogMaxSizeBytes)},
			{"containerLogMaxFiles", p.integer(&k.ContainerLogMaxFiles)},
			{"readsFrom", scalar(p, &reads, strict.Text, func(v string) error {
				if v != "runtime" && v != "cadvisor" {
					return fmt.Errorf("%s is none of runtime, cadvisor", strict.Shown(v))
				}
				return nil
			})},
		})
		k.MaxPodGraceSeconds, k.CRIO = int64(maxGrace), reads == "cadvisor"
		if set.Hard == nil && set.Soft == nil {
			return
		}
		if list, ok := p.thresholds(n, path, set); ok {
			k.Thresholds = list
		}
	}
}

// doubt notes thresholds that probably mean something else than was meant.
func (p *parser) doubt(n *yaml.Node, setting string, entries map[string]string) {
	for _, signal := range slices.Sorted(maps.Keys(entries)) {
		message := strict.Doubt(entries[signal], strings.HasSuffix(signal, ".inodesFree"))
		if message == "" || signal == string(engine.PIDAvailable) {
			continue
		}
		at := cmp.Or(p.places[strict.Join(setting, signal)], n)
		p.doubts = append(p.doubts, strict.Fault{File: p.File, Line: at.Line, Column: at.Column, Key: signal, Message: message}.String())
	}
}

func (p *parser) thresholds(n *yaml.Node, path string, set engine.Settings) ([]engine.Threshold, bool) {
	list, err := engine.Parse(set)
	if err == nil {
		p.doubt(n, "evictionHard", set.Hard)
		p.doubt(n, "evictionSoft", set.Soft)
		return list, true
	}
	var faults interface{ Unwrap() []error }
	if !errors.As(err, &faults) {
		p.Fault(n, path, "%s", err)
		return nil, false
	}
	for _, one := range faults.Unwrap() {
		at := n
		var setting *engine.SettingError
		if errors.As(one, &setting) {
			for _, place := range []string{setting.Setting + "." + setting.Signal, strict.Join(setting.Setting, setting.Signal)} {
				if found := p.places[place]; found != nil {
					at = found
				}
			}
		}
		p.Fault(at, path, "%s", one)
	}
	return nil, false
}

func (p *parser) cleave(c *Cleave) func(*yaml.Node, string) {
	options := reflect.TypeFor[engine.Options]()
	return func(n *yaml.Node, path string) {
		var last map[string]string
		p.keys(n, path, keys{
			{"lastResort", p.signals(&last)},
			{"logBudget", p.bytes(&c.LogBudgetBytes)},
			{"ownerPerHour", p.integer(&c.OwnerPerHour)},
			{"perHour", p.integer(&c.PerHour)},
			{"keep", p.names(&c.Keep, "image")},
			{"roomBeforePull", p.boolean(&c.RoomBeforePull)},
			{"leftovers", p.boolean(&c.Leftovers)},
			{"options", p.named(func(name, n *yaml.Node, path string) {
				if _, ok := options.FieldByName(name.Value); !ok {
					p.Fault(name, path, "is not an option; engine/options.go lists them")
					return
				}
				var on bool
				p.boolean(&on)(n, path)
				if c.Options == nil {
					c.Options = map[string]bool{}
				}
				c.Options[name.Value] = on
			})},
		})
		if last == nil {
			return
		}
		if list, ok := p.thresholds(n, path, engine.Settings{Hard: last}); ok {
			if c.LastResort = list; list == nil {
				c.LastResort = []engine.Threshold{}
			}
		}
	}
}
