// Package rollout is what the Helm chart's container of that name does: it brings one node to the
// wanted version and keeps it there, and changes it only while the node holds a lease.
//
// The pod writes the new files into a folder of the node and has systemd run the change there, so
// that the change does not depend on the pod, the kubelet or containerd, which it restarts. It
// installs the same files as the packages.
package rollout

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/sys/atomicwriter"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/systemd"
)

// Dir is the folder of the node that the pod has mounted, at the same path.
const Dir = "/var/lib/cleave/rollout"

// The entries of Dir. next and current are folders with the files of a version, by their paths on
// the node, and with its specFile.
const (
	attemptFile = "attempt.json"
	next        = "next"
	current     = "current"
	specFile    = "wish.json"
	// foldersFile lists the folders that were created for the roots.
	foldersFile = "folders.json"
	// tokenFile has the pod's token during a change.
	tokenFile = "token"
	// supersededFile is empty, and says that the running change is for values that the chart no longer has.
	supersededFile = "superseded"
	// repairFile is empty, and says that the running change replaces a partial install.
	repairFile = "repair"
	// evictedFile has [attempt.Of] of a change that has evicted pods, and is blocked all the same.
	evictedFile = "evicted"
	// chargedFile is empty, and says that the last change was blocked after it may have charged disruption budgets.
	chargedFile = "charged"
	// previousFile has the checksum of the program that the node had before the current one.
	previousFile = "previous"
)

// format is the version of attemptFile and specFile.
const format = 1

// Spec is what a node is to have, besides the program and the configuration.
type Spec struct {
	// Uninstall takes cleave off the node.
	Uninstall bool `json:"uninstall,omitempty"`
	// Flags are those of `cleave install`.
	Flags []string `json:"flags,omitempty"`
	// ReplacePods allows it to evict and restart pods.
	ReplacePods bool `json:"replacePods,omitempty"`
	// Attempt is any text. Another one makes a node try again.
	Attempt string `json:"attempt,omitempty"`
}

func readJSON(path string, into any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, into); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}

func writeFile(path string, content []byte, mode fs.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return atomicwriter.WriteFile(path, content, mode)
}

// version is the files of a node by their absolute paths, and the spec under the name specFile.
type version map[string][]byte

func newVersion(program, configuration []byte, w Spec) (version, error) {
	units, err := systemd.Units(systemd.Executable)
	if err != nil {
		return nil, err
	}
	view, err := systemd.Unit(systemd.View, systemd.Executable)
	if err != nil {
		return nil, err
	}
	v := version{systemd.Executable: program, config.DefaultPath: configuration}
	for _, u := range append(units, view) {
		v[filepath.Join(systemd.VendorDir, u.Name)] = u.Content
	}
	v[specFile], err = json.Marshal(w)
	return v, err
}

// readVersion reads the folder of a version; nil if there is none.
func readVersion(dir string) (v version, w Spec, _ error) {
	if err := readJSON(filepath.Join(dir, specFile), &w); errors.Is(err, fs.ErrNotExist) {
		return nil, w, nil
	} else if err != nil {
		return nil, w, err
	}
	v = version{}
	return v, w, fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() && name != specFile {
			v["/"+name], err = os.ReadFile(filepath.Join(dir, name))
		}
		return err
	})
}

func (v version) paths() []string { return slices.Sorted(maps.Keys(v)) }

func (v version) sum() string {
	h := sha256.New()
	for _, path := range v.paths() {
		fmt.Fprintln(h, path, len(v[path]))
		h.Write(v[path])
	}
	return hex.EncodeToString(h.Sum(nil))
}

func (v version) programSum() string { return fmt.Sprintf("%x", sha256.Sum256(v[systemd.Executable])) }

// isRollback reports whether the node had this version's program before its current one.
func (v version) isRollback(dir string) bool {
	previous, err := os.ReadFile(filepath.Join(dir, previousFile))
	return err == nil && hasVersion(dir, current) && string(previous) == v.programSum()
}

const programMode fs.FileMode = 0o755

// programIsIn reports whether a root has this version's program, as write would leave it.
func (v version) programIsIn(root string) bool {
	path, program := filepath.Join(root, systemd.Executable), v[systemd.Executable]
	if info, err := os.Lstat(path); err != nil || info.Mode() != programMode || info.Size() != int64(len(program)) {
		return false
	}
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close() //nolint:errcheck // it is only read
	h := sha256.New()
	_, err = io.Copy(h, f)
	return err == nil && [sha256.Size]byte(h.Sum(nil)) == sha256.Sum256(program)
}

// linkProgram hard-links this version's program from one folder of Dir into another, if the first has it. Files there are only
// replaced by a rename. The installed program is never linked: overwriting it would destroy the copy for a rollback too.
func (v version) linkProgram(from, to string) (linked bool) {
	link := filepath.Join(to, systemd.Executable)
	return v.programIsIn(from) && os.MkdirAll(filepath.Dir(link), 0o755) == nil && os.Link(filepath.Join(from, systemd.Executable), link) == nil
}

// write writes the files below a root, each completely or not at all, and the spec last. It keeps the program if that is there
// already: a replaced one takes room for as long as a process runs it.
func (v version) write(root string) error {
	for _, path := range v.paths() {
		mode := fs.FileMode(0o644)
		if path == systemd.Executable {
			if v.programIsIn(root) {
				continue
			}
			mode = programMode
		}
		if err := writeFile(filepath.Join(root, path), v[path], mode); err != nil {
			return err
		}
	}
	return nil
}

// remove deletes the files below a root, and the folder of the configuration if that is empty then.
func (v version) remove(root string) (err error) {
	for path := range v {
		if failed := os.Remove(filepath.Join(root, path)); !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
	}
	_ = os.Remove(filepath.Join(root, filepath.Dir(config.DefaultPath))) //nolint:errcheck // it stays unless it is empty
	return err
}

// drop deletes the folder of a version, its spec first: without that it does not count.
func drop(dir string) error {
	if err := os.Remove(filepath.Join(dir, specFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.RemoveAll(dir) //nolint:forbidigo // it has only what write and linkProgram made
}
