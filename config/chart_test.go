package config

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// jsonSchema is the part of JSON Schema that describes a key of the configuration.
type jsonSchema struct {
	Type                 any                   `json:"type"`
	Enum                 []string              `json:"enum,omitempty"`
	Minimum              *int                  `json:"minimum,omitempty"`
	Maximum              *int                  `json:"maximum,omitempty"`
	Pattern              string                `json:"pattern,omitempty"`
	Items                *jsonSchema           `json:"items,omitempty"`
	AdditionalProperties *bool                 `json:"additionalProperties,omitempty"`
	Properties           map[string]jsonSchema `json:"properties,omitempty"`
}

// The forms of values. The parser is stricter.
const (
	durationPattern = `^\+?([0-9.]+(ns|us|µs|μs|ms|s|m|h))+$`
	bytesPattern    = `^\+?[0-9.]+([kMGTPE]|[KMGTPE]i|[eE]\+?[0-9]+)?$`
)

// choices and ranges are the rules of Validate that concern one key alone.
var (
	choices = map[string][]string{
		"log.level": {"debug", "info", "warn", "error"}, "log.format": {"json", "console"},
		"reclaim.evictBy": {string(EvictByKubernetes), string(EvictStandalone)}, "kube.taintStyle": {"", "autoscaler", "soft"},
	}
	ranges = map[string][2]int{
		"filesystems.minAvailablePercent": {0, 99}, "filesystems.minInodesFreePercent": {0, 99},
		"measure.maxCorePercent": {minCorePercent, maxCorePercent}, "snapshotter.cleanupMaxPercent": {1, 100},
	}
)

func (s section) jsonSchema(path string) jsonSchema {
	out := jsonSchema{Type: []string{"object", "null"}, AdditionalProperties: new(false), Properties: map[string]jsonSchema{}}
	for _, f := range s {
		out.Properties[f.key] = f.jsonSchema(path + "." + f.key)
	}
	return out
}

func (f field) jsonSchema(path string) jsonSchema {
	switch {
	case f.sub != nil:
		return f.sub.jsonSchema(path)
	case f.list != nil:
		return jsonSchema{Type: "array", Items: &jsonSchema{Type: "string"}}
	case f.hostFiles != nil:
		return jsonSchema{Type: "array", Items: new(new(HostFiles).schema().jsonSchema(path))}
	}
	switch f.value.(type) {
	case boolValue:
		return jsonSchema{Type: "boolean"}
	case intValue:
		if r, ok := ranges[path]; ok {
			return jsonSchema{Type: "integer", Minimum: &r[0], Maximum: &r[1]}
		}
		return jsonSchema{Type: "integer"}
	case durationValue:
		return jsonSchema{Type: "string", Pattern: durationPattern}
	case bytesValue:
		return jsonSchema{Type: []string{"string", "integer"}, Pattern: bytesPattern}
	}
	return jsonSchema{Type: "string", Enum: choices[path]}
}

// The schema of the chart's values has exactly the keys of the configuration. CLEAVE_WRITE_DOCS=1 writes them.
func TestDocumentationOfTheChartHasEachKey(t *testing.T) {
	t.Parallel()
	const path = "../deploy/values.schema.json"
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	parts := regexp.MustCompile(`(?s)^(.*\n    "config": [^\n]*\n)(.*?)(    }},\n.*)$`).FindStringSubmatch(string(text))
	if parts == nil {
		t.Fatalf("%s has no properties of config", path)
	}
	var lines []string
	for _, f := range schema(new(Config)) {
		encoded, err := json.Marshal(f.jsonSchema(f.key))
		if err != nil {
			t.Fatal(err)
		}
		lines = append(lines, fmt.Sprintf("      %q: %s", f.key, encoded))
	}
	want := strings.Join(lines, ",\n") + "\n"
	if os.Getenv("CLEAVE_WRITE_DOCS") != "" {
		if err := os.WriteFile(path, []byte(parts[1]+want+parts[3]), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if diff := cmp.Diff(want, parts[2]); diff != "" {
		t.Errorf("%s is out of date; make docs writes it (-cleave +file):\n%s", path, diff)
	}
}

func TestChartHasTheRulesOfValidate(t *testing.T) {
	t.Parallel()
	parse := func(key string, value any) error {
		section, name, _ := strings.Cut(key, ".")
		_, err := Parse("", fmt.Appendf(nil, "{version: 1, %s: {%s: %#v}}", section, name, value))
		return err
	}
	for key, r := range ranges {
		if parse(key, r[0]) != nil || parse(key, r[1]) != nil || parse(key, r[0]-1) == nil || parse(key, r[1]+1) == nil {
			t.Errorf("%s does not go from %d to %d", key, r[0], r[1])
		}
	}
	for key, values := range choices {
		for _, v := range values {
			if err := parse(key, v); err != nil {
				t.Error(err)
			}
		}
		// The refusal lists what there is.
		refusal, named := fmt.Sprint(parse(key, "other")), slices.DeleteFunc(slices.Clone(values), func(v string) bool { return v == "" })
		last := len(named) - 1
		if list := strings.Join(named[:last], ", ") + " or " + named[last] + ", "; !strings.Contains(refusal, "be "+list) && !strings.Contains(refusal, "choose "+list) {
			t.Errorf("%s has other choices than %q: %s", key, values, refusal)
		}
	}
}
