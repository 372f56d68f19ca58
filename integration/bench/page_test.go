package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestOnlyMeasuredSectionsChange(t *testing.T) {
	t.Parallel()
	const template = "# Page\n\n## A\n\n{a.x} and {a.y} on {machine}\n\n## B\n\n{b.x}\n"
	const old = "# Old\n\n## A\n\n1 and 2 on one\n\n## B\n\n3\n"
	got, err := fill(template, old, figures{"a.x": 1.2345, "a.y": 1234.5678}, "two")
	if want := "# Page\n\n## A\n\n1.23 and 1235 on two\n\n## B\n\n3\n"; err != nil || got != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	if _, err := fill(template, old, figures{"a.x": 1}, "two"); err == nil || !strings.Contains(err.Error(), "a.y") {
		t.Errorf("half a section: got %v, want an error that names a.y", err)
	}
	if _, err := fill(template, "", figures{"b.x": 1}, "two"); err == nil {
		t.Error("a section that was never measured is no error")
	}
}

// The next run would undo a change that was made to the page by hand.
func TestThePageIsFromItsTemplate(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/performance.md")
	if err != nil {
		t.Fatal(err)
	}
	pattern := regexp.MustCompile(`\\\{.*?\\\}`).ReplaceAllString(regexp.QuoteMeta(pageText), ".+")
	if !regexp.MustCompile("^" + pattern + "$").Match(page) {
		t.Error("docs/performance.md differs from integration/bench/performance.md in more than figures: change both, or run `make bench-report`")
	}
}
