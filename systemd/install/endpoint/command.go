package endpoint

import (
	"fmt"
	"slices"
)

// Command is how systemd starts the process of a service.
type Command struct {
	// Args are the words of ExecStart, with its variables replaced.
	Args []string
	// Environment has the variables that the unit sets.
	Environment map[string]string
	// Files are those that Args come from.
	Files []string
}

// CommandOf reads the command of a service from its unit and drop-ins below root.
func CommandOf(root, name string) (Command, error) {
	s, err := tree{root: root}.service(name)
	if err != nil {
		return Command{}, fmt.Errorf("read the unit %s: %w", name, err)
	}
	c := Command{Environment: map[string]string{}}
	for _, w := range s.argv {
		c.Args = append(c.Args, w.text)
		if !slices.Contains(c.Files, w.file) {
			c.Files = append(c.Files, w.file)
		}
	}
	for name, v := range s.variables {
		c.Environment[name] = v.text
	}
	return c, nil
}
