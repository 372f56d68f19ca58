package strict

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"
)

// Parser collects the faults of one file.
type Parser struct {
	File   string
	Faults Faults
}

// Fault adds a fault at a node.
func (p *Parser) Fault(at *yaml.Node, key, format string, args ...any) {
	p.Faults = append(p.Faults, Fault{
		File: p.File, Line: at.Line, Column: at.Column, Key: key, Message: fmt.Sprintf(format, args...),
	})
}

// Document returns the top node of the only document, or nil if there is none.
func (p *Parser) Document(data []byte) *yaml.Node {
	text := p.source(data)
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	var first, second yaml.Node
	err := decoder.Decode(&first)
	if err == nil {
		err = decoder.Decode(&second)
		if err == nil {
			p.Fault(&second, "", "a second document starts here; the file must hold one")
		}
	}
	if err != nil && !errors.Is(err, io.EOF) {
		line, column, message := syntaxError(text, err)
		p.Fault(&yaml.Node{Line: line, Column: column}, "", "not YAML: %s", message)
	}
	if len(first.Content) == 0 {
		return nil
	}
	return first.Content[0]
}

// Plain rejects YAML features that change the meaning of a file in hidden ways.
func (p *Parser) Plain(n *yaml.Node, path string) bool {
	switch {
	case n.Kind == yaml.AliasNode, n.Anchor != "":
		p.Fault(n, path, "anchors and aliases (& and *) are not supported")
	case n.Style&yaml.TaggedStyle != 0:
		p.Fault(n, path, "tags (!) are not supported")
	default:
		return true
	}
	return false
}

// IsNull says whether a key has no value.
func IsNull(n *yaml.Node) bool {
	return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null"
}

// KindOf names a node's kind, for messages.
func KindOf(n *yaml.Node) string {
	switch n.Kind {
	case yaml.MappingNode:
		return "keys with values below them"
	case yaml.SequenceNode:
		return "a list"
	default:
		return Shown(n.Value)
	}
}

// Join adds a key of the file to a path; an unusual key is quoted.
func Join(path, key string) string {
	if key == "" || len(key) > 60 || strings.ContainsFunc(key, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '-' && r != '_' }) {
		key = Shown(key)
	}
	if path == "" {
		return key
	}
	return path + "." + key
}

// Shown quotes a value for a message, cut to a readable length. It names a character that a reader
// would take for another one.
func Shown(s string) string {
	const most = 60
	if len(s) > most {
		return fmt.Sprintf("%q…%s", strings.ToValidUTF8(s[:most], ""), lookalike(s))
	}
	return fmt.Sprintf("%q%s", s, lookalike(s))
}

// lookalike names the first character of s that web pages and word processors put in place of a
// plain one.
func lookalike(s string) string {
	for _, r := range s {
		switch {
		case Invisible(r):
			return fmt.Sprintf(" (with the invisible character %U)", r)
		case unicode.In(r, unicode.Pi, unicode.Pf) || r == '„' || r == '‚':
			return fmt.Sprintf(" (with the typographic quote %c)", r)
		case r > unicode.MaxASCII && unicode.Is(unicode.Pd, r) || r == '−':
			return fmt.Sprintf(" (with the typographic dash %c)", r)
		}
	}
	return ""
}

// Invisible says whether a character can't be seen, or looks like a space: zero-width and no-break
// spaces, variation selectors and fillers, for instance.
func Invisible(r rune) bool {
	const blankBraille = '\u2800'
	return r > unicode.MaxASCII && (unicode.IsSpace(r) || r == blankBraille ||
		unicode.In(r, unicode.Cf, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point))
}

// Closest is the known key whose spelling is closest to key; empty if none is close.
func Closest(key string, known []string) string {
	const far = 3
	best, distance := "", far
	if len(key) > 60 {
		return ""
	}
	typed := []rune(strings.ToLower(key))
	for _, k := range known {
		if d := editDistance(typed, []rune(strings.ToLower(k)), distance); d < distance && d <= (len(k)+1)/3 {
			best, distance = k, d
		}
	}
	return best
}

// editDistance is how many letters have to be inserted, deleted or replaced to turn a into b
// (Levenshtein); swapped neighbours count once. It stops counting at limit.
func editDistance(a, b []rune, limit int) int {
	for len(a) > 0 && len(b) > 0 && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	if len(a) == 0 || len(b) == 0 || limit == 0 {
		return min(len(a)+len(b), limit)
	}
	rest := min(editDistance(a[1:], b, limit-1), editDistance(a, b[1:], limit-1), editDistance(a[1:], b[1:], limit-1))
	if len(a) > 1 && len(b) > 1 && a[0] == b[1] && a[1] == b[0] {
		rest = min(rest, editDistance(a[2:], b[2:], limit-1))
	}
	return 1 + rest
}

// Keys iterates over the mapping n: it calls visit once for each key when it occurs for the first
// time, with the path of its value. A node that is not a mapping, and an invalid key, are faults.
// what stands for n in messages.
func (p *Parser) Keys(n *yaml.Node, path, what string, visit func(key, value *yaml.Node, path string)) {
	if !p.Plain(n, path) {
		return
	}
	if n.Kind != yaml.MappingNode {
		p.Fault(n, path, "%s must be keys with values below them (key: value), not %s", what, KindOf(n))
		return
	}
	seen := map[string]*yaml.Node{}
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := n.Content[i], n.Content[i+1]
		if !p.Plain(key, path) {
			continue
		}
		if key.Kind != yaml.ScalarNode {
			p.Fault(key, path, "a key must be a name, not %s", KindOf(key))
			continue
		}
		keyPath := Join(path, key.Value)
		if before := seen[key.Value]; before != nil {
			p.Fault(key, keyPath, "is given twice, first on line %d", before.Line)
			continue
		}
		seen[key.Value] = key
		visit(key, value, keyPath)
	}
}
