package kubectl

import (
	"regexp"
	"strings"

	"github.com/cleave-cri/cleave/internal/gateway"
)

// The form in which an older cleave sends its verdict.
const (
	lookPrefix, fixPrefix, indent = "LOOK   ", "FIX    ", "       "
	// shellWord matches a word as shell.Quote writes it, and shellCommand several.
	shellWord    = `(?:'[^']*'|\\.|[^ '\\])+`
	shellCommand = shellWord + `(?: ` + shellWord + `)*`
)

var (
	lookCommand = regexp.MustCompile(shellCommand)
	fixStep     = regexp.MustCompile(`^(` + shellCommand + `)` + gateway.CommandGap + `(# .*)$`)
)

// olderReport finds the commands in the text of an older cleave.
func olderReport(text string) (r gateway.Report) {
	inFix := false
	for line := range strings.SplitSeq(strings.TrimSuffix(text, "\n"), "\n") {
		l := gateway.Line{Text: line, Sentence: true}
		inFix = strings.HasPrefix(line, fixPrefix) || inFix && strings.HasPrefix(line, indent)
		if commands, ok := strings.CutPrefix(line, lookPrefix); ok {
			l = gateway.Line{Label: "LOOK", Commands: lookCommand.FindAllString(commands, -1)}
		} else if inFix {
			label, step := line[:len(indent)], line[len(indent):]
			if parts := fixStep.FindStringSubmatch(step); parts != nil && step[0] != '#' {
				l = gateway.Line{Label: strings.TrimSpace(label), Commands: parts[1:2], Text: parts[2]}
			}
		}
		r.Verdict = append(r.Verdict, l)
	}
	return r
}
