package systemd

import (
	"embed"
	"fmt"
	"io/fs"
	"strings"
)

// Units that a plain `cleave install` does not write.
const (
	// FirstBoot checks an offline install.
	FirstBoot = "cleave-first-boot.service"
	// View serves the read-only page.
	View = "cleave-view.service"
)

//go:embed optional
var optional embed.FS

// Unit returns one unit, also an optional one, for a program at a path as for [Units].
func Unit(name, executable string) (File, error) {
	if err := checkExecutable(executable); err != nil {
		return File{}, err
	}
	text, err := fs.ReadFile(units, "units/"+name)
	if err != nil {
		text, err = fs.ReadFile(optional, "optional/"+name)
	}
	if err != nil {
		return File{}, fmt.Errorf("cleave has no unit %s", name)
	}
	return File{Name: name, Content: []byte(strings.ReplaceAll(string(text), "="+Executable+" ", "="+executable+" "))}, nil
}

// WantedBy are the units in whose folder NAME.wants `systemctl enable` links a unit.
func (f File) WantedBy() (out []string) {
	for line := range strings.Lines(string(f.Content)) {
		if names, ok := strings.CutPrefix(line, "WantedBy="); ok {
			out = append(out, strings.Fields(names)...)
		}
	}
	return out
}
