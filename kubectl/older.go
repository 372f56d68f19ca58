package kubectl

import (
	"regexp"
	"strings"

	"github.com/cleave-cri/cleave/internal/api/gateway"
)

// The form in which an older cleave sends its verdict, and in which the page has it.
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

// reportIn finds the commands in such a text.
func reportIn(text string) (r gateway.Report) {
	inFix := false
	for line := range strings.SplitSeq(strings.TrimSuffix(text, "\n"), "\n") {
		l := gateway.Line{Text: line, Sentence: true}
		inFix = strings.HasPrefix(line, fixPrefix) || inFix && strings.HasPrefix(line, indent)
		if commands, ok := strings.CutPrefix(line, lookPrefix); ok {
			l = gateway.Line{Label: "LOOK", Commands: lookCommand.FindAllString(commands, -1)}
		} else if inFix || strings.HasPrefix(line, indent+"cleave explain ") {
			label, step := line[:len(indent)], line[len(indent):]
			if parts := fixStep.FindStringSubmatch(step); parts != nil && step[0] != '#' {
				l = gateway.Line{Label: strings.TrimSpace(label), Commands: parts[1:2], Text: parts[2]}
			}
		}
		r.Verdict = append(r.Verdict, l)
	}
	return r
}
