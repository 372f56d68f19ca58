package endpoint

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/systemd"
)

// unitDirs are the folders that systemd reads units from, in the order of precedence
// (systemd.unit(5), "Unit File Load Path").
func unitDirs() []string {
	return []string{systemd.AdminDir, "/run/systemd/system", "/usr/local/lib/systemd/system", systemd.VendorDir, "/lib/systemd/system"}
}

// unitFile is one of a unit's files.
type unitFile struct {
	path string
	text string
}

// word is one argument of a command with the file that has it.
type word struct {
	text string
	file string
}

// service is a unit's description of its process.
type service struct {
	name  string
	files []unitFile
	// argv is the last ExecStart with its variables replaced.
	argv []word
	// execFile is the file of that ExecStart, exec its value as written.
	execFile string
	exec     string
	// variables are the environment that the unit sets.
	variables map[string]word
}

// tree is the node's files; changed are files with hypothetical content, by path.
type tree struct {
	root    string
	changed map[string]string
}

// with returns the tree with other content for a file.
func (t tree) with(path, text string) tree {
	t.changed = map[string]string{path: text}
	return t
}

// errMissing says that there is no such file.
var errMissing = errors.New("there is no such file")

func (t tree) read(path string) (string, error) {
	if text, ok := t.changed[path]; ok {
		return text, nil
	}
	text, err := os.ReadFile(filepath.Join(t.root, path))
	if errors.Is(err, fs.ErrNotExist) {
		return "", errMissing
	}
	return string(text), err
}

func (t tree) exists(path string) bool {
	_, err := os.Stat(filepath.Join(t.root, path))
	return err == nil
}

// list returns the names in a folder that end in suffix, in order.
func (t tree) list(dir, suffix string) []string {
	var out []string
	add := func(name string) {
		if strings.HasSuffix(name, suffix) && !strings.HasPrefix(name, ".") && !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	entries, err := os.ReadDir(filepath.Join(t.root, dir))
	if err != nil && len(t.changed) == 0 {
		return nil
	}
	for _, e := range entries {
		if !e.IsDir() {
			add(e.Name())
		}
	}
	for path := range t.changed {
		if filepath.Dir(path) == dir {
			add(filepath.Base(path))
		}
	}
	slices.Sort(out)
	return out
}

// service reads a unit with its drop-ins; errMissing if there is none.
func (t tree) service(name string) (service, error) {
	s := service{name: name}
	for _, dir := range unitDirs() {
		text, err := t.read(filepath.Join(dir, name))
		if errors.Is(err, errMissing) {
			continue
		}
		if err != nil {
			return service{}, err
		}
		s.files = append(s.files, unitFile{filepath.Join(dir, name), text})
		break
	}
	if len(s.files) == 0 {
		return service{}, errMissing
	}
	dropIns := map[string]string{} // name to path: the first folder with a name counts
	for _, dir := range unitDirs() {
		for _, base := range t.list(filepath.Join(dir, name+".d"), ".conf") {
			path := filepath.Join(dir, name+".d", base)
			if _, ok := dropIns[base]; !ok && path != systemd.DivertDropIn { // that one lasts only for a bypass
				dropIns[base] = path
			}
		}
	}
	for _, base := range slices.Sorted(maps.Keys(dropIns)) {
		text, err := t.read(dropIns[base])
		if err != nil {
			return service{}, err
		}
		s.files = append(s.files, unitFile{dropIns[base], text})
	}
	s.command(t)
	return s, nil
}

// command builds the arguments as systemd does: the last ExecStart, with variables of Environment,
// overridden by those of EnvironmentFile (systemd.exec(5)).
func (s *service) command(t tree) {
	variables := map[string]word{}
	s.variables = variables
	specifiers := strings.NewReplacer("%n", s.name, "%N", strings.TrimSuffix(s.name, ".service"))
	var environmentFiles []string
	for _, f := range s.files {
		for _, a := range assignments(f.text) {
			switch a.key {
			case "ExecStart":
				s.exec, s.execFile = a.value, f.path
			case "Environment":
				if a.value == "" {
					clear(variables)
				}
				for _, w := range words(a.value) {
					if name, value, ok := strings.Cut(w, "="); ok {
						variables[name] = word{value, f.path}
					}
				}
			case "EnvironmentFile":
				if a.value == "" {
					environmentFiles = nil
				} else {
					environmentFiles = append(environmentFiles, t.glob(specifiers.Replace(strings.TrimPrefix(a.value, "-")))...)
				}
			}
		}
	}
	for _, path := range environmentFiles {
		text, err := t.read(path)
		if err != nil {
			continue // these files are often missing
		}
		for name, value := range environment(text) {
			variables[name] = word{value, path}
		}
	}
	for i, w := range words(s.exec) {
		if i == 0 {
			w = strings.TrimLeft(w, "@-:+!|") // how it is started (systemd.service(5), "Special executable prefixes")
		}
		s.argv = append(s.argv, s.expand(w, variables)...)
	}
}

// glob lists the files that match a pattern; a plain path is returned unchanged.
func (t tree) glob(pattern string) []string {
	if !strings.ContainsAny(pattern, "*?[") {
		return []string{pattern}
	}
	found, err := filepath.Glob(filepath.Join(t.root, pattern))
	if err != nil {
		return nil
	}
	for i := range found {
		found[i] = "/" + strings.TrimLeft(strings.TrimPrefix(found[i], filepath.Clean(t.root)), "/")
	}
	return found
}

// expand replaces variables: $NAME as a separate word is split into words, ${NAME} is replaced in
// place (systemd.service(5), "Command lines").
func (s *service) expand(w string, variables map[string]word) []word {
	if name, ok := strings.CutPrefix(w, "$"); ok && !strings.HasPrefix(name, "{") && !strings.HasPrefix(name, "$") {
		v := variables[name]
		var out []word
		for _, part := range words(v.text) {
			out = append(out, word{part, v.file})
		}
		return out
	}
	out := word{w, s.execFile}
	for name, v := range variables {
		if strings.Contains(out.text, "${"+name+"}") {
			out = word{strings.ReplaceAll(out.text, "${"+name+"}", v.text), v.file}
		}
	}
	return []word{out}
}

// flags returns the positions of all flags with a name in a command, and their values: a value may
// be the next argument. The kubelet takes _ for - (component-base/cli/flag, WordSepNormalizeFunc).
func (s *service) flags(name string) (out []int, values []string) {
	for i := 0; i < len(s.argv); i++ {
		flag, value, given := strings.Cut(s.argv[i].text, "=")
		if !strings.HasPrefix(flag, "--") || strings.ReplaceAll(flag[2:], "_", "-") != name {
			continue
		}
		if !given {
			if i+1 == len(s.argv) {
				break
			}
			i++
			value = s.argv[i].text
		}
		out, values = append(out, i), append(values, value)
	}
	return out, values
}

// flag is the value of the last flag with a name in a command, which is the effective one, and the
// file that has it.
func (s *service) flag(name string) (value, file string, found bool) {
	places, values := s.flags(name)
	if len(places) == 0 {
		return "", "", false
	}
	last := len(places) - 1
	return values[last], s.argv[places[last]].file, true
}

// differsOnlyIn reports whether a command is the same except for the value of a flag.
func (s *service) differsOnlyIn(other service, name, value string) bool {
	places, values := s.flags(name)
	if len(places) == 0 || len(s.argv) != len(other.argv) {
		return false
	}
	last := len(places) - 1
	for i, w := range s.argv {
		want := w.text
		if i == places[last] {
			want = strings.TrimSuffix(want, values[last]) + value
		}
		if other.argv[i].text != want {
			return false
		}
	}
	return true
}
