package config

import (
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/cleave-cri/cleave/config/strict"
)

// Parse reads a configuration from data; missing keys have their defaults, as has all of a file
// with nothing but comments. name stands for the file in messages.
//
// Errors are of type Faults, which has all faults: syntax, unknown and repeated keys, wrong types,
// values that Validate rejects, a second document. Anchors, aliases, merge keys and explicit tags
// are rejected, so that the file means what it looks like. If the version is unknown, only that is
// reported, because everything else may have another meaning there.
func Parse(name string, data []byte) (Config, error) {
	p := &parser{Parser: strict.Parser{File: name}, places: map[string]place{}}
	c := p.parse(data)
	if len(p.Faults) > 0 {
		return Config{}, p.Faults.Sorted()
	}
	return c, nil
}

// Sets reports whether the file at a path has a value for a dotted key.
func Sets(path, key string) bool {
	data, err := read(path)
	if err != nil {
		return false
	}
	p := &parser{Parser: strict.Parser{File: path}, places: map[string]place{}}
	p.parse(data)
	_, found := p.places[key]
	return found
}

// parser collects the faults of one file.
type parser struct {
	strict.Parser
	// places is where each key's value was seen.
	places map[string]place
}

type place struct {
	line, column int
	bad          bool // a fault was reported there already
}

func (p *parser) parse(data []byte) Config {
	start := &yaml.Node{Line: 1, Column: 1}
	if len(data) > maxFileBytes {
		p.Fault(start, "", "the file is larger than %s", strict.FormatBytes(maxFileBytes))
		return Config{}
	}
	c := Default()
	root := p.Document(data)
	switch {
	case len(p.Faults) > 0:
		return Config{}
	case root == nil || strict.IsNull(root):
		return c
	case !p.version(root):
		return Config{}
	}
	all := schema(&c)
	p.section(root, all, all, "")
	c.Settle()
	p.validate(c)
	return c
}

// version checks for a known version before anything else.
func (p *parser) version(root *yaml.Node) bool {
	if root.Kind != yaml.MappingNode {
		return true // section reports the fault
	}
	for i := 0; i+1 < len(root.Content); i += 2 {
		if root.Content[i].Value != "version" {
			continue
		}
		n, got := root.Content[i+1], 0
		if n.Kind != yaml.ScalarNode || (intValue{&got}).decode(n) != nil {
			return true
		}
		if got != Version {
			p.Fault(n, "version", "%s", versionMessage(got))
			return false
		}
		return true
	}
	p.Fault(root, "version", "is missing; write version: %d", Version)
	return false
}

func versionMessage(got int) string {
	return fmt.Sprintf("is %d, but this cleave knows version %d only", got, Version)
}

// section decodes the mapping n. path is the path of n, empty for the whole file; all is the schema
// of the whole file.
func (p *parser) section(n *yaml.Node, s, all section, path string) {
	if !p.Plain(n, path) || (path != "" && strict.IsNull(n)) {
		return
	}
	what := "the file"
	if path != "" {
		what = "this"
	}
	p.Keys(n, path, what, func(key, value *yaml.Node, keyPath string) {
		f, ok := s.find(key.Value)
		if !ok {
			p.Fault(key, keyPath, "unknown key%s", hint(key.Value, s, all, path))
			return
		}
		before := len(p.Faults)
		switch {
		case f.sub != nil:
			p.section(value, f.sub, all, keyPath)
		case f.list != nil:
			p.list(value, f.list, keyPath)
		case f.hostFiles != nil:
			p.hostFiles(value, f.hostFiles, keyPath)
		default:
			p.value(value, f.value, keyPath)
		}
		p.places[keyPath] = place{line: value.Line, column: value.Column, bad: len(p.Faults) > before}
	})
}

func (p *parser) value(n *yaml.Node, v value, path string) {
	switch {
	case !p.Plain(n, path):
	case n.Kind != yaml.ScalarNode:
		p.Fault(n, path, "must be one value, not %s", strict.KindOf(n))
	case strict.IsNull(n):
		p.Fault(n, path, "has no value; leave the key out for the default")
	default:
		if err := v.decode(n); err != nil {
			p.Fault(n, path, "%s", err)
		}
	}
}

// isList says whether n is a list, and reports a fault if not.
func (p *parser) isList(n *yaml.Node, path, example string) bool {
	switch {
	case !p.Plain(n, path):
	case strict.IsNull(n):
		p.Fault(n, path, "has no value; leave the key out for the default, or write [] for an empty list")
	case n.Kind != yaml.SequenceNode:
		p.Fault(n, path, "must be a list, such as %s, not %s", example, strict.KindOf(n))
	default:
		return true
	}
	return false
}

// hostFiles decodes the entries of reclaim.hostFiles.
func (p *parser) hostFiles(n *yaml.Node, to *[]HostFiles, path string) {
	if !p.isList(n, path, "["+hostFilesExample+"]") {
		return
	}
	*to = append(*to, make([]HostFiles, len(n.Content))...)
	for i, element := range n.Content {
		entry, before := fmt.Sprintf("%s[%d]", path, i), len(p.Faults)
		if element.Kind == yaml.ScalarNode {
			p.Fault(element, entry, "must be a pattern with a minimum age, such as %s", hostFilesExample)
		} else {
			p.section(element, (*to)[i].schema(), nil, entry)
		}
		p.places[entry] = place{line: element.Line, column: element.Column, bad: len(p.Faults) > before}
	}
}

// list decodes a list of texts, each once; an empty one is nil.
func (p *parser) list(n *yaml.Node, to *[]string, path string) {
	if !p.isList(n, path, "[a, b]") {
		return
	}
	var list []string
	listed := map[string]bool{}
	for _, element := range n.Content {
		var text string
		before := len(p.Faults)
		p.value(element, textValue{&text}, path)
		switch {
		case len(p.Faults) > before:
		case listed[text]:
			p.Fault(element, path, "%s is listed twice", strict.Shown(text))
		default:
			list, listed[text] = append(list, text), true
		}
	}
	*to = list
}

// validate adds Validate's faults, with their places in the file.
func (p *parser) validate(c Config) {
	for _, f := range c.faults() {
		at, ok := p.places[f.Key]
		if !ok {
			at, ok = p.places[f.Other]
		}
		if !ok {
			at = place{line: 1, column: 1}
		}
		if at.bad {
			continue
		}
		f.File, f.Line, f.Column = p.File, at.line, at.column
		p.Faults = append(p.Faults, f)
	}
}

func (s section) find(key string) (field, bool) {
	for _, f := range s {
		if f.key == key {
			return f, true
		}
	}
	return field{}, false
}

// hint suggests the intended key: one of this section with similar spelling, or one of another
// section with this very name.
func hint(key string, s, all section, path string) string {
	known := make([]string, len(s))
	for i, f := range s {
		known[i] = f.key
	}
	if best := strict.Closest(key, known); best != "" {
		return fmt.Sprintf("; did you mean %q?", best)
	}
	var elsewhere []string
	for _, f := range all {
		if f.key == key {
			elsewhere = append(elsewhere, f.key)
		}
		if _, ok := f.sub.find(key); ok {
			elsewhere = append(elsewhere, f.key+"."+key)
		}
	}
	if len(elsewhere) > 0 {
		return "; there is " + strings.Join(elsewhere, ", ")
	}
	where := "the file"
	if path != "" {
		where = path
	}
	return fmt.Sprintf("; %s has %s", where, strings.Join(known, ", "))
}
