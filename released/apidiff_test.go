package released

import (
	"bytes"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
)

// forwarding packages keep the API that they had in bef757a6, by aliases for the types of these other packages. Their
// doc comments let any program import them, or a released signature exposes their types.
var forwarding = map[string]targets{
	"agent/control":      {"internal/api", []string{"internal/api"}},
	"agent/logger":       {"internal/logger", []string{"internal/daemon/logger"}},
	"agent/page":         {"internal/page", []string{"internal/lib/termtext"}},
	"agent/wait":         {"internal/wait", []string{"internal/lib/wait"}},
	"agent/view/gateway": {"internal/gateway", []string{"internal/api/gateway"}},
	"agent/view/history": {"internal/history", []string{"internal/assessment/history", "internal/assessment/history/archive"}},
	"agent/view/report":  {"internal/report", []string{"internal/view/webpage"}},
}

// targets are the package to which one has forwarded in adbd1ce5, and those to which it does now.
type targets struct {
	released string
	now      []string
}

// onlyMoved says whether a change in a package is no more than a type that has become an alias. apidiff
// does not follow an alias into another package.
func onlyMoved(path, change string) bool {
	for from, to := range forwarding {
		for _, target := range append([]string{to.released}, to.now...) {
			change = strings.ReplaceAll(change, module+target+".", module+from+".")
		}
	}
	_, types, _ := strings.Cut(strings.ReplaceAll(change, module+path+".", ""), ": changed from ")
	before, after, ok := strings.Cut(types, " to ")
	return ok && before == after
}

// behindAliases picks the changes of a target that show through the package that forwards to it: those of the types that
// are aliases for the target's, with their fields and methods, and of the constants of those types.
func behindAliases(forwarder, target, changes string) string {
	return strings.Join(slices.DeleteFunc(slices.Collect(strings.Lines(changes)), func(change string) bool {
		name := regexp.MustCompile(`\w+`).FindString(change)
		return !regexp.MustCompile(`(?m)^- ` + name + `: changed from \S+ to ` + regexp.QuoteMeta(module+target) + `\.\w+$`).MatchString(forwarder)
	}), "")
}

// ofOtherTypes picks the changes of fields and methods whose type has no alias, as one that only a signature exposes.
func ofOtherTypes(forwarder, changes string) string {
	return strings.Join(slices.DeleteFunc(slices.Collect(strings.Lines(changes)), func(change string) bool {
		name, _, _ := strings.Cut(change, ":")
		return !strings.Contains(name, ".") || strings.Contains(forwarder, "- "+regexp.MustCompile(`\w+`).FindString(name)+":")
	}), "")
}

// ofAliasedNames picks the changes of a target whose subject a forwarding package declares as an alias. source is the code of that package.
func ofAliasedNames(source, target, changes string) string {
	var picked strings.Builder
	for change := range strings.Lines(changes) {
		name := regexp.MustCompile(`\w+`).FindString(change)
		alias := regexp.MustCompile(`(?m)= ` + filepath.Base(target) + `\.` + name + `$`)
		if alias.MatchString(source) {
			picked.WriteString(change)
		}
	}
	return picked.String()
}

// sourceOf returns the code of the package in dir.
func sourceOf(t *testing.T, dir string) string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	var source strings.Builder
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		source.Write(text)
	}
	return source.String()
}

func TestOfAliasedNames(t *testing.T) {
	t.Parallel()
	const source = "type (\n\tPage = a.Page\n\tTile = b.Tile\n)\n"
	const shown = "- Page.Title: removed\n- (*Page).Write: removed\n- Page: old is comparable, new is not\n"
	if got := ofAliasedNames(source, "internal/a", shown+"- Tile: removed\n- Pag.Name: removed\n"); got != shown {
		t.Errorf("got:\n%s", got)
	}
}

func TestBehindAliases(t *testing.T) {
	t.Parallel()
	const forwarder = "- Page: changed from Page to " + module + "internal/a.Page\n- Tile: changed from Tile to " + module + "internal/b.Tile\n"
	const shown = "- Page.Title: removed\n- (*Page).Write: removed\n- Page: old is comparable, new is not\n"
	if got := behindAliases(forwarder, "internal/a", shown+"- Tile: removed\n- Other.Name: removed\n"); got != shown {
		t.Errorf("got:\n%s", got)
	}
	if got := ofOtherTypes(forwarder, shown+"- Tile.Name: removed\n- Other.Name: removed\n"); got != "- Other.Name: removed\n" {
		t.Errorf("of other types got:\n%s", got)
	}
}

func TestOnlyMoved(t *testing.T) {
	t.Parallel()
	for change, want := range map[string]bool{
		"- Writer: changed from Writer to " + module + "internal/lib/termtext.Writer": true,
		"- Writer: changed from Writer to " + module + "internal/archive.Writer":      false,
		"- NewWriter: changed from func() *Writer to func(int) *Writer":               false,
		"- Writer: removed": false,
	} {
		if got := onlyMoved("agent/page", change); got != want {
			t.Errorf("%s: got %t", change, got)
		}
	}
}

// TestAPIDiff compares the importable packages with those of each release. apidiff sees what the
// names in go.txt don't show, such as a type that can no longer be compared.
func TestAPIDiff(t *testing.T) {
	t.Parallel()
	if os.Getenv("CLEAVE_APIDIFF") == "" {
		t.Skip("make test-api runs it")
	}
	program, err := bin.Path(t.Context(), "apidiff")
	if err != nil {
		t.Fatal(err)
	}
	apidiff := func(t *testing.T, dir string, args ...string) string {
		t.Helper()
		var problems bytes.Buffer
		cmd := exec.CommandContext(t.Context(), program, args...)
		cmd.Dir, cmd.Stderr = dir, &problems
		cmd.Env = append(cmd.Environ(), "CGO_ENABLED=0")
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("apidiff %v: %v\n%s", args, err, &problems)
		}
		return string(out)
	}
	// As in go.txt, constants that are numbers are limits and versions, which may change.
	number := regexp.MustCompile(`^- \w+: value changed from [0-9]\S* to [0-9]\S*$`)
	for i, commit := range bin.Releases() {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			sources := t.TempDir()
			if err := bin.Sources(t.Context(), commit, sources); err != nil {
				t.Fatal(err)
			}
			paths := importable
			if i >= slices.Index(bin.Releases(), "bef757a6") {
				paths = slices.Compact(slices.Sorted(slices.Values(slices.AppendSeq(slices.Clone(importable), maps.Keys(forwarding)))))
			}
			for _, path := range paths {
				t.Run(path, func(t *testing.T) {
					if _, err := os.Stat(filepath.Join(sources, path)); err != nil {
						t.Skipf("that release has no such package: %v", err)
					}
					api := filepath.Join(t.TempDir(), "api")
					apidiff(t, sources, "-w", api, module+path)
					changes := apidiff(t, "..", "-incompatible", api, module+path)
					to, forwarder := forwarding[path], changes
					aliased := api
					if _, err := os.Stat(filepath.Join(sources, to.released)); err == nil && to.now != nil {
						aliased += "-of-target"
						apidiff(t, sources, "-allow-internal", "-w", aliased, module+to.released)
					}
					for _, target := range to.now {
						found := apidiff(t, "..", "-allow-internal", "-incompatible", api, module+target)
						if changes += ofOtherTypes(forwarder, found); aliased != api {
							found = apidiff(t, "..", "-allow-internal", "-incompatible", aliased, module+target)
						}
						changes += behindAliases(forwarder, target, found)
						// If the release forwards to this target too, apidiff sees no change of the aliases: compare the target with itself.
						if _, err := os.Stat(filepath.Join(sources, target)); err == nil {
							targetAPI := filepath.Join(t.TempDir(), "api")
							apidiff(t, sources, "-allow-internal", "-w", targetAPI, module+target)
							found = apidiff(t, "..", "-allow-internal", "-incompatible", targetAPI, module+target)
							changes += ofAliasedNames(sourceOf(t, filepath.Join(sources, path)), target, found)
						}
					}
					for change := range strings.Lines(changes) {
						if change = strings.TrimSpace(change); number.MatchString(change) || onlyMoved(path, change) {
							t.Log(change)
							continue
						}
						t.Errorf("programs that import it may no longer compile: %s", change)
					}
				})
			}
		})
	}
}
