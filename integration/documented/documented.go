// Package documented finds the command lines in the documentation, so that tests can check that
// cleave understands them.
package documented

import (
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
)

// Pages are the documentation files below the checkout, except the generated page of all commands.
func Pages(checkout string) ([]string, error) {
	out := []string{filepath.Join(checkout, "README.md"), filepath.Join(checkout, "CONTRIBUTING.md")}
	err := filepath.WalkDir(filepath.Join(checkout, "docs"), func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && filepath.Ext(path) == ".md" && d.Name() != "cli.md" {
			out = append(out, path)
		}
		return err
	})
	return out, err
}

// aCommand matches commands in the documentation, in code blocks and in code within sentences.
var aCommand = regexp.MustCompile(`(?m)^(?:\s*(?:[$#] )?(?:sudo )?(?:bin/)?)(cleave(?: [^\n]*)?)|` + "`" + `(?:sudo )?(?:bin/)?(cleave [a-z][^` + "`" + `\n]*)` + "`")

// afterIt matches what follows a command on its line.
var afterIt = regexp.MustCompile(` (#|\||>|&&|;)|;`)

// Lines returns the commands in code blocks, and those in code within sentences.
func Lines(text string) (out []string) {
	inCode := false
	for line := range strings.Lines(text) {
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			inCode = !inCode
			continue
		}
		for _, m := range aCommand.FindAllStringSubmatch(line, -1) {
			switch {
			case inCode && m[1] != "":
				out = append(out, strings.TrimSpace(afterIt.Split(m[1], 2)[0]))
			case !inCode && m[2] != "":
				out = append(out, m[2])
			}
		}
	}
	return out
}
