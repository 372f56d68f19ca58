package packaging_test

import (
	"os/exec"
	"strings"
	"testing"
)

func TestLinks(t *testing.T) {
	t.Parallel()
	const repository, kept = "https://github.com/cleave-cri/cleave/blob/main/", " [c](#here) [d](https://example.com/d.md)\n"
	sed := exec.CommandContext(t.Context(), "sed", "-E", "-f", "links.sed")
	sed.Stdin = strings.NewReader("([a](guides/a.md#part)): [b](../deploy/b.yaml)" + kept)
	want := "([a](" + repository + "docs/guides/a.md#part)): [b](" + repository + "deploy/b.yaml)" + kept
	if got, err := sed.CombinedOutput(); string(got) != want || err != nil {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
