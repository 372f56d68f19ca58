package endpoint

import (
	"fmt"
	"slices"

	"github.com/cleave-cri/cleave/systemd"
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

// Diverted returns the content of [systemd.DivertDropIn]: the kubelet's command with another endpoint. Of several flags the
// last one counts, and it overrides all files.
func Diverted(root, endpoint string) ([]byte, error) {
	s, err := tree{root: root}.service(systemd.Kubelet)
	if err != nil {
		return nil, fmt.Errorf("read the unit %s: %w", systemd.Kubelet, err)
	}
	const text = "# Written by %s, until the bypass ends.\n[Service]\nExecStart=\nExecStart=%s --%s=%s\n"
	return fmt.Appendf(nil, text, systemd.Divert, s.exec, flagName, endpoint), nil
}
