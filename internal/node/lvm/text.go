package lvm

import (
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// section is `name { ... }` in the text format. A single value is a list of one.
type section struct {
	name     string
	values   map[string][]string
	sections []*section
}

// token matches a comment, a string, a bracket or equals sign, or a bare word.
var token = regexp.MustCompile(`#.*|"(?:[^"\\]|\\.)*"|[{}\[\]=]|[^\s\x00,#"{}\[\]=]+`)

var errSyntax = errors.New("the metadata is not in LVM's text format")

// parseSections returns a section without a name that has all of a text.
func parseSections(text string) (*section, error) {
	tokens := slices.DeleteFunc(token.FindAllString(text, -1), func(t string) bool { return t[0] == '#' })
	open := []*section{{values: map[string][]string{}}}
	for len(tokens) > 0 {
		current := open[len(open)-1]
		switch {
		case tokens[0] == "}" && len(open) > 1:
			open = open[:len(open)-1]
			tokens = tokens[1:]
		case len(tokens) < 3:
			return nil, errSyntax
		case tokens[1] == "{":
			inner := &section{name: tokens[0], values: map[string][]string{}}
			current.sections = append(current.sections, inner)
			open = append(open, inner)
			tokens = tokens[2:]
		case tokens[1] != "=":
			return nil, errSyntax
		case tokens[2] == "[":
			end := slices.Index(tokens, "]")
			if end < 3 {
				return nil, errSyntax
			}
			current.set(tokens[0], tokens[3:end])
			tokens = tokens[end+1:]
		default:
			current.set(tokens[0], tokens[2:3])
			tokens = tokens[3:]
		}
	}
	if len(open) > 1 {
		return nil, errSyntax
	}
	return open[0], nil
}

func (s *section) set(key string, tokens []string) {
	for _, t := range tokens {
		s.values[key] = append(s.values[key], strings.Trim(t, `"`))
	}
}

// section returns an inner section, which is empty if it is missing.
func (s *section) section(name string) *section {
	for _, inner := range s.sections {
		if inner.name == name {
			return inner
		}
	}
	return &section{}
}

func (s *section) has(key, value string) bool { return slices.Contains(s.values[key], value) }

func (s *section) text(key string) string { return strings.Join(s.values[key], " ") }

func (s *section) number(key string) int64 {
	n, _ := strconv.ParseInt(s.text(key), 10, 64) //nolint:errcheck // a missing number is 0
	return n
}
