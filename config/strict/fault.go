// Package strict reads handwritten YAML files and ignores nothing in them: an unknown key, a
// repeated key, a second document, a value of the wrong type and an anchor are all faults. All
// faults are reported together, each with file, line and column. The package knows no particular
// format; config and lab/scenario define theirs with it. It imports nothing else of this module.
package strict

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Fault is one fault in a file.
type Fault struct {
	// File is Parser.File; empty for values that were not read from a file, or were changed since.
	File string
	// Line and Column count from 1; 0 means that the place is unknown. Column counts characters.
	Line, Column int
	// Key is the path of the key, such as "measure.period"; empty if the fault concerns the file as
	// a whole.
	Key string
	// Message says what is wrong and what would be right.
	Message string

	// Other is a second key that the fault concerns, whose place is used if Key is not in the file.
	Other string
}

// String returns "file:line:column: key: message", without unknown parts.
func (f Fault) String() string {
	var b strings.Builder
	if f.File != "" {
		b.WriteString(f.File + ":")
		if f.Line > 0 {
			fmt.Fprintf(&b, "%d:%d:", f.Line, f.Column)
		}
		b.WriteByte(' ')
	}
	if f.Key != "" {
		b.WriteString(f.Key + ": ")
	}
	b.WriteString(f.Message)
	return b.String()
}

// Faults are all faults of a file, in the order of the file. As an error it is never empty.
type Faults []Fault

// Error returns one line for each fault, abridged.
func (f Faults) Error() string {
	lines := make([]string, len(f))
	for i, fault := range f {
		lines[i] = fault.String()
	}
	return strings.Join(Abridge(lines), "\n")
}

// MaxListed is the number of faults after which a list for people ends.
const MaxListed = 20

// Abridge returns the first MaxListed messages, followed by "and N more" if there are others.
func Abridge(messages []string) []string {
	if len(messages) <= MaxListed {
		return messages
	}
	return append(messages[:MaxListed:MaxListed], fmt.Sprintf("and %d more", len(messages)-MaxListed))
}

// Sorted returns f in the order of the file.
func (f Faults) Sorted() Faults {
	return slices.SortedStableFunc(slices.Values(f), func(a, b Fault) int {
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
}
