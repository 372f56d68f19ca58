package scenario

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"

	"github.com/cleave-cri/cleave/config/strict"
	"github.com/cleave-cri/cleave/docs"
)

// Examples are the built-in scenarios of one folder of docs.
type Examples string

// The examples of `cleave simulate` and of `cleave lab run`.
const (
	SimulatorExamples Examples = "examples"
	LabExamples       Examples = "lab"
)

const extension = ".yaml"

// Example is an entry in the list of built-in scenarios.
type Example struct{ Name, Title string }

// Command is the command that lists and plays the examples.
func (e Examples) Command() string {
	if e == LabExamples {
		return "cleave lab run"
	}
	return "cleave simulate"
}

// List returns the examples in the order of their files.
func (e Examples) List() ([]Example, error) {
	names, err := e.names()
	if err != nil {
		return nil, err
	}
	list := make([]Example, len(names))
	for i, name := range names {
		s, err := loadBuiltIn(path.Join(string(e), name+extension))
		if err != nil {
			return nil, err
		}
		list[i] = Example{name, s.Title}
	}
	return list, nil
}

func (e Examples) names() ([]string, error) {
	entries, err := docs.Scenarios.ReadDir(string(e))
	if err != nil {
		return nil, fmt.Errorf("list the examples: %w", err)
	}
	names := make([]string, len(entries))
	for i, entry := range entries {
		names[i] = strings.TrimSuffix(entry.Name(), extension)
	}
	return names, nil
}

// Load reads the file with this name or, if there is none, the example. An example may be given as
// NAME, as NAME.yaml, or by its path in the repository.
func (e Examples) Load(name string) (*Scenario, error) {
	builtIn, err := e.find(name)
	switch {
	case err != nil:
		return nil, err
	case builtIn != "":
		return loadBuiltIn(builtIn)
	}
	return Load(name)
}

// Check returns Load's error for a name that is neither a file nor an example. It reads no file, so
// that a pipe can still be loaded.
func (e Examples) Check(name string) error {
	_, err := e.find(name)
	return err
}

// find returns the path of an example in docs.Scenarios, or nothing if name is to be opened.
func (e Examples) find(name string) (string, error) {
	info, statErr := os.Stat(name)
	if statErr == nil && !info.IsDir() || statErr != nil && !os.IsNotExist(statErr) {
		return "", nil
	}
	short := strings.TrimSuffix(path.Clean(name), extension)
	builtIn, inDocs := strings.CutPrefix(short+extension, "docs/")
	if !inDocs {
		builtIn = string(e) + "/" + builtIn
	}
	if _, err := fs.Stat(docs.Scenarios, builtIn); err == nil {
		return builtIn, nil
	}
	if statErr == nil {
		return "", fmt.Errorf("read scenario %q: it is a folder; give a file, or an example that `%s` lists", name, e.Command())
	}
	names, err := e.names()
	if err != nil {
		return "", err
	}
	hint := ""
	if best := strict.Closest(short, names); best != "" {
		hint = fmt.Sprintf("did you mean %q? ", best)
	}
	return "", notFoundError(fmt.Sprintf("read scenario %q: there is no such file or example; %s`%s` lists the examples", name, hint, e.Command()))
}

func loadBuiltIn(file string) (*Scenario, error) {
	data, err := docs.Scenarios.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("read example: %w", err)
	}
	return Parse("docs/"+file, data)
}

// notFoundError is an [fs.ErrNotExist] in other words.
type notFoundError string

func (e notFoundError) Error() string { return string(e) }
func (notFoundError) Unwrap() error   { return fs.ErrNotExist }
