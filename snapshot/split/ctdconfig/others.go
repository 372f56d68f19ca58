package ctdconfig

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// versionRefused is the error of containerd 2.3.0 to 2.3.4 for a file with a higher version
// than the main file's (cmd/containerd/server/config, LoadConfigWithPlugins).
const versionRefused = "higher than root config version"

// tooNew adds the names of these files to the error, which has none.
func tooNew(all []file, err error) error {
	var refused *dumpError
	if !errors.As(err, &refused) || !strings.Contains(refused.said, versionRefused) {
		return err
	}
	var newer []string
	for _, f := range all[1:] {
		if f.version() > all[0].version() {
			newer = append(newer, fmt.Sprintf("%s has version %d", f.path, f.version()))
		}
	}
	return fmt.Errorf("%w: %s, but %s has version %d. containerd 2.3.0 to 2.3.4 does not start with such a drop-in, with or without cleave. "+
		"Convert the drop-in to `version = %d`, or upgrade containerd to 2.3.5",
		ErrConflict, strings.Join(newer, ", "), all[0].path, all[0].version(), all[0].version())
}

// unconverted reports sections that have no effect. Up to 2.2 containerd merges all files
// unchanged, and converts the result if the last one's version is old: a single newer file
// at the end leaves the CRI's old section unconverted, with all its settings. A file of
// version 1 is never converted (containerd 2.1, cmd/containerd/server/config, LoadConfig).
func unconverted(all []file, effective tree) []string {
	if dumped, _ := effective.integer("version"); dumped != oldestDumped {
		return nil
	}
	last := all[len(all)-1]
	var out []string
	for _, f := range all {
		switch v := f.version(); {
		case v < oldestVersion && (f.tree.table("plugins", "cri") != nil || f.tree.table("plugins", pluginCRI) != nil):
			out = append(out, fmt.Sprintf("%s has version 1, so this containerd ignores its CRI section (sandbox image, registries, runtimes)", f.path))
		case v == oldestVersion && last.version() != oldestVersion && f.tree.table("plugins", pluginCRI) != nil:
			out = append(out, fmt.Sprintf("%s has version %d. This makes containerd before 2.3 ignore the CRI section of %s (sandbox image, registries, runtimes), with or without cleave. "+
				"Give both files the same version", last.path, last.version(), f.path))
		}
	}
	return out
}

var (
	// madeFrom finds the source of a generated file in its first lines, such as "DO NOT
	// EDIT. Use config-v3.toml.tmpl instead."
	generatedMark = regexp.MustCompile(`(?mi)^#.*\b(generated (by|from)|do not edit)\b.*$`)
	madeFrom      = regexp.MustCompile(`(?i)\buse (\S+) instead`)
)

// author says what regenerates a file, and so where a change has to be made; empty if it is
// edited by hand.
func author(path string, text []byte) string {
	head := string(text)
	if i := strings.Index(head, "\n["); i >= 0 {
		head = head[:i]
	}
	mark := generatedMark.FindString(head)
	if mark == "" {
		return ""
	}
	said := strings.TrimSpace(strings.TrimLeft(mark, "# "))
	if m := madeFrom.FindStringSubmatch(mark); m != nil {
		return fmt.Sprintf("%s is written anew at each start (%q): make the change in %s", path, said, filepath.Join(filepath.Dir(path), m[1]))
	}
	return fmt.Sprintf("%s is written anew (%q): make the change where it comes from", path, said)
}

// explainSyntax adds to a syntax error what the file says about its origin.
func explainSyntax(err error, text func(path string) []byte) error {
	var syntax SyntaxError
	if !errors.As(err, &syntax) {
		return err
	}
	content := text(syntax.File)
	if strings.Contains(string(content), "{{") {
		return fmt.Errorf("%w: this is a template: name the file that is made from it (k3s and rke2: config.toml in the same folder)", err)
	}
	if by := author(syntax.File, content); by != "" {
		return fmt.Errorf("%w: %s", err, by)
	}
	return err
}

// Unread says that the main file does not import an existing drop-in, for example because
// it was regenerated, and which line it needs; empty if all is well.
func Unread(mainFile, dropIn string) (string, error) {
	if _, err := os.Stat(dropIn); errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	text, err := readFile(mainFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("read containerd's configuration: %w", err)
	}
	main, err := parse(mainFile, text)
	if err != nil {
		return "", err
	}
	line, hint := Facts{MainPath: mainFile, Main: text, Nodeadm: hasNodeadm()}.importLine(main, dropIn)
	if line == "" {
		return "", nil
	}
	return "containerd does not read " + dropIn + ": " + hint + ": " + line, nil
}
