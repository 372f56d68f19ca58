package ctdconfig

import (
	"fmt"
	"io"
	"path/filepath"
	"strings"
)

// DropInBeside is the usual drop-in for a main file: in conf.d beside it, or in the
// folder that it imports, if that differs.
func DropInBeside(mainFile string) string { return beside(mainFile, DefaultDropIn) }

func beside(mainFile, usual string) string {
	name := filepath.Base(usual)
	path := filepath.Join(filepath.Dir(mainFile), "conf.d", name)
	text, err := readFile(mainFile)
	if err != nil {
		return path // the plan reports what is wrong with the file
	}
	main, err := parse(mainFile, text)
	if err != nil {
		return path
	}
	imports := main.texts("imports")
	for _, pattern := range imports {
		if imported(mainFile, pattern, path) {
			return path
		}
	}
	for _, pattern := range imports {
		if !filepath.IsAbs(pattern) {
			pattern = filepath.Join(filepath.Dir(mainFile), pattern)
		}
		other := filepath.Join(filepath.Dir(pattern), name)
		if !strings.Contains(filepath.Dir(pattern), "*") && imported(mainFile, pattern, other) {
			return other
		}
	}
	return path
}

// Print prints the plan's file, with remarks as comments at the top.
func (p Plan) Print(w io.Writer) error {
	var b strings.Builder
	state := "is not there yet"
	switch {
	case p.Unchanged:
		state = "is there already"
	case p.Replaces:
		state = "would replace what cleave wrote there before"
	}
	fmt.Fprintf(&b, "# %s (%s)\n", p.Path, state)
	for _, n := range p.Notes {
		fmt.Fprintf(&b, "# Note: %s.\n", n)
	}
	b.Write(p.Content)
	_, err := io.WriteString(w, b.String())
	return err
}

// PrintWritten prints what Write has done and the next steps.
func (p Plan) PrintWritten(w io.Writer) error {
	var b strings.Builder
	if p.Unchanged {
		fmt.Fprintf(&b, "%s is as it should be; nothing was changed.\n", p.Path)
	} else {
		fmt.Fprintf(&b, "%s is written. Start `cleave snapshotter`, then restart containerd.\n", p.Path)
	}
	for _, n := range p.Notes {
		fmt.Fprintf(&b, "Note: %s.\n", n)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// PrintRemoved prints what Remove has done and the next steps.
func PrintRemoved(w io.Writer, path string, removed bool) error {
	if !removed {
		_, err := fmt.Fprintf(w, "%s is not there; nothing was changed.\n", path)
		return err
	}
	_, err := fmt.Fprintf(w, "%s is removed. Remove the pods on the snapshotter, then restart containerd; until then it goes on as before.\n", path)
	return err
}
