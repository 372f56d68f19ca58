// Package docs has the parts of the manual that are built into the program: rules and scenarios.
package docs

import (
	"embed"
	"fmt"
	"regexp"
	"strings"
)

//go:embed rules.md
var rules string

// Scenarios has the scenario files of the folders examples and lab.
//
//go:embed examples/*.yaml lab/*.yaml
var Scenarios embed.FS

// Rule is a fact about the kubelet or containerd that code, messages and pages cite by its name.
type Rule struct{ Name, Text, Checked string }

func (r Rule) String() string {
	return fmt.Sprintf("%s: %s\nChecked against: %s", r.Name, r.Text, r.Checked)
}

// Rules are those of rules.md, one in each row of its tables.
func Rules() []Rule {
	var out []Rule
	for _, row := range regexp.MustCompile(`(?m)^\| ([A-Z]+-\d+) \| (.+) \| (.+) \|$`).FindAllStringSubmatch(rules, -1) {
		out = append(out, Rule{row[1], row[2], row[3]})
	}
	return out
}

// FindRule finds a rule by its name, in any letter case; nil if there is none.
func FindRule(name string) *Rule {
	for _, r := range Rules() {
		if strings.EqualFold(r.Name, name) {
			return &r
		}
	}
	return nil
}
