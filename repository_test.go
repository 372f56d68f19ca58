// Package cleave is only this test: the repository keeps its own rules, as far as no linter knows
// them.
package cleave

import (
	"bytes"
	"io/fs"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/cleave-cri/cleave/docs"
)

// TestNoFileNamesThisMachine keeps paths and hosts of build machines out of the repository.
func TestNoFileNamesThisMachine(t *testing.T) {
	t.Parallel()
	var machine []string
	here, err := filepath.Abs(".")
	if err != nil {
		t.Fatal(err)
	}
	if strings.Count(here, "/") > 1 { // a folder in the root may well have a common name
		machine = append(machine, here)
	}
	for _, variable := range []string{"GOMODCACHE", "GOCACHE", "GOPATH"} {
		out, err := exec.CommandContext(t.Context(), "go", "env", variable).Output()
		if err != nil {
			t.Fatal(err)
		}
		machine = append(machine, strings.TrimSpace(string(out)))
	}
	out, err := exec.CommandContext(t.Context(), "go", "env", "GOPROXY").Output()
	if err != nil {
		t.Fatal(err)
	}
	for proxy := range strings.FieldsFuncSeq(string(out), func(r rune) bool { return r == ',' || r == '|' || r == '\n' }) {
		if u, err := url.Parse(proxy); err == nil && u.Host != "" && u.Host != "proxy.golang.org" {
			machine = append(machine, u.Host)
		}
	}
	homes := regexp.MustCompile(`/(home|Users)/[a-z][a-z0-9_-]*/`)
	for file, content := range repositoryFiles(t) {
		for _, name := range machine {
			if name != "" && bytes.Contains(content, []byte(name)) {
				t.Errorf("%s names %s, which only this machine has", file, name)
			}
		}
		if found := homes.Find(content); found != nil {
			t.Errorf("%s has the home folder %s", file, found)
		}
	}
}

// `cleave explain RULE` has to know each rule that is cited.
func TestCitedRulesExist(t *testing.T) {
	t.Parallel()
	written := map[string]bool{}
	for _, r := range docs.Rules() {
		if written[r.Name] {
			t.Errorf("docs/rules.md has %s twice", r.Name)
		}
		written[r.Name] = true
	}
	name := regexp.MustCompile(`\b[A-Z]{2,4}-[0-9]+\b`)
	number := regexp.MustCompile(`-[0-9]`) // much faster than name, as it begins with a literal
	noRules := regexp.MustCompile(`^(ECMA|KEP|SHA|UTF)-`)
	for file, content := range repositoryFiles(t) {
		if !utf8.Valid(content) {
			continue
		}
		for line := range strings.Lines(string(content)) {
			if !strings.Contains(line, "-") || !number.MatchString(line) {
				continue
			}
			for _, rule := range name.FindAllString(line, -1) {
				if !written[rule] && !noRules.MatchString(rule) {
					t.Errorf("%s cites %s, which `cleave explain` does not know", file, rule)
				}
			}
		}
	}
}

// repositoryFiles gives the files that are or could be committed, with their content.
func repositoryFiles(t *testing.T) func(yield func(string, []byte) bool) {
	t.Helper()
	return func(yield func(string, []byte) bool) {
		t.Helper()
		err := filepath.WalkDir(".", func(file string, entry fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return err
			case entry.IsDir():
				if slices.Contains([]string{".git", "bin", "dist"}, file) {
					return fs.SkipDir
				}
				return nil
			case !entry.Type().IsRegular():
				return nil
			}
			content, err := os.ReadFile(file)
			if err != nil {
				return err
			}
			if !yield(file, content) {
				return fs.SkipAll
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	}
}

// TestLinksOfTheManual: each link leads to a file and a heading that exist, and so does each page that the code names.
func TestLinksOfTheManual(t *testing.T) {
	t.Parallel()
	link := regexp.MustCompile(`\]\(([^)#:]*)(?:#([^)]+))?\)`)
	namedPage := regexp.MustCompile(`\bdocs/(?:guides/|internals/)?[a-z-]+\.md`)
	for file, content := range repositoryFiles(t) {
		isPage := filepath.Ext(file) == ".md" && !strings.HasPrefix(file, "integration/")
		if isPage {
			for _, found := range link.FindAllStringSubmatch(string(content), -1) {
				target := file
				if found[1] != "" {
					target = filepath.Join(filepath.Dir(file), found[1])
				}
				if !hasHeading(target, found[2]) {
					t.Errorf("%s has the dead link %s", file, found[0][1:])
				}
			}
			continue
		}
		if strings.HasSuffix(file, "_test.go") || !bytes.Contains(content, []byte("docs/")) {
			continue
		}
		for line := range strings.Lines(string(content)) {
			isRuncs := strings.Contains(line, "runc, docs/")
			if page := namedPage.FindString(line); page != "" && !isRuncs && !hasHeading(page, "") {
				t.Errorf("%s names %s, which does not exist", file, page)
			}
		}
	}
}

// hasHeading reports whether a file exists and, unless anchor is empty, has a heading with that anchor.
func hasHeading(file, anchor string) bool {
	if anchor == "" {
		_, err := os.Stat(file)
		return err == nil
	}
	content, err := os.ReadFile(file)
	if err != nil {
		return false
	}
	punctuation := regexp.MustCompile(`[^\w -]`)
	for _, heading := range regexp.MustCompile(`(?m)^#+ (.*)$`).FindAllStringSubmatch(string(content), -1) {
		words := punctuation.ReplaceAllString(strings.ToLower(heading[1]), "")
		if strings.ReplaceAll(words, " ", "-") == anchor {
			return true
		}
	}
	return false
}
