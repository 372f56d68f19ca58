package ctdconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/statefile"
)

// dumpTimeout bounds one `containerd config dump`, which takes milliseconds.
const dumpTimeout = 20 * time.Second

// maxFileBytes is the largest file that is read; a real one has some kB.
const maxFileBytes = 4 << 20

// Target is the configuration to examine and change.
type Target struct {
	// Containerd is the program whose configuration it is: a path, or a name to
	// look for in PATH.
	Containerd string
	// MainFile is containerd's main configuration file.
	MainFile string
	// BackupDir is the folder for copies of replaced files; created if missing. It
	// is outside of containerd's folders, where they might be imported.
	BackupDir string
	// With are files to assume, by absolute path: others that will be written, and
	// nil for those that will be deleted.
	With map[string][]byte
}

// with returns the assumed files with one more.
func (t Target) with(path string, content []byte) overlay {
	o := overlay{}
	maps.Copy(o, t.With)
	o[path] = content
	return o
}

// Examine makes the plan for the present configuration, and has containerd read copies
// of its files together with the drop-in: any difference from the plan is a conflict.
// It changes nothing.
func Examine(ctx context.Context, t Target, o Options) (Plan, error) {
	_, p, err := examine(ctx, t, o)
	return p, err
}

func examine(ctx context.Context, t Target, o Options) (before []byte, _ Plan, _ error) {
	f, err := t.facts(ctx, o.DropIn)
	if err != nil {
		return nil, Plan{}, err
	}
	p, err := t.tryOut(ctx, &f, func() (Plan, error) { return Make(f, o) }, func(after []byte) ([]string, error) { return Verify(f.Dump, after, o) })
	return f.Dump, p, err
}

// tryOut makes a plan for each possible version of a drop-in, until containerd accepts
// one as planned. If it accepts none, the problem of the first is reported.
func (t Target) tryOut(ctx context.Context, f *Facts, plan func() (Plan, error), verify func(after []byte) ([]string, error)) (first Plan, _ error) {
	for n, version := range f.versions() {
		f.Version = version
		p, err := plan()
		if err != nil || p.Err() != nil {
			p.Conflicts = located(f.files, p.Conflicts)
			return p, err
		}
		var differences []string
		after, err := t.dumpWith(ctx, t.with(p.Path, p.Content))
		var refused *dumpError
		switch {
		case errors.As(err, &refused):
			differences = []string{refused.Error()}
		case err == nil:
			differences, err = verify(after)
		}
		if err != nil {
			return p, err
		}
		if len(differences) == 0 {
			return p, nil
		}
		if n == 0 {
			first = p
			for _, d := range differences {
				first.Conflicts = append(first.Conflicts, p.withoutEffect(d, f.files))
			}
		}
	}
	return first, nil
}

// withoutEffect reports a difference as a conflict.
func (p Plan) withoutEffect(difference string, others []file) Conflict {
	reason := "with this drop-in containerd's configuration would not be what is planned: "
	if p.Unchanged {
		reason = "the file is there and has no effect: "
	}
	key, _, _ := strings.Cut(difference, " ")
	return Conflict{p.Path, reason + difference, "remove that setting from " + cmp.Or(lineOf(others, key), "containerd's other files")}
}

// facts collects the facts for a plan. A drop-in of ours at the path is left out of
// containerd's configuration: the plan replaces it.
func (t Target) facts(ctx context.Context, dropIn string) (Facts, error) {
	f := Facts{}
	var err error
	if f.MainPath, err = filepath.Abs(t.MainFile); err != nil {
		return f, fmt.Errorf("find containerd's configuration: %w", err)
	}
	f.Main, err = readFile(f.MainPath)
	if errors.Is(err, fs.ErrNotExist) {
		return f, fmt.Errorf("read containerd's configuration: %w: write one with `version = %d` and `imports = [%s]`, or name yours with --containerd-config",
			err, oldestVersion, quote(filepath.Join(filepath.Dir(dropIn), "*.toml")))
	}
	if err != nil {
		return f, fmt.Errorf("read containerd's configuration: %w", err)
	}
	if f.DropIn, err = readFile(dropIn); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return f, fmt.Errorf("read the drop-in: %w", err)
	}
	without := overlay(t.With)
	if state := inspect(f.DropIn); state == written || state == edited {
		without = t.with(dropIn, nil)
	}
	// Before containerd itself is asked, whose messages are less helpful.
	all, missing, err := files(f.MainPath, without)
	if err != nil {
		return f, fmt.Errorf("read containerd's configuration: %w", explainSyntax(err, func(path string) []byte {
			text, _ := overlay(t.With).read(path) //nolint:errcheck // it was read a moment ago; without it the message has less detail
			return text
		}))
	}
	if f.Dump, err = t.dumpWith(ctx, without); err != nil {
		return f, tooNew(all, err)
	}
	effective, err := parse("containerd config dump", f.Dump)
	if err != nil {
		return f, err
	}
	missing = slices.DeleteFunc(missing, func(path string) bool { return path == dropIn }) // it is about to be written
	f.Faults = append(notThere(missing), findFaults(effective, cgroupV1())...)
	f.Notes, f.Nodeadm, f.files = unconverted(all, effective), hasNodeadm(), all
	cache, _ := readFile(nodeadmCache) //nolint:errcheck // other nodes have none
	f.Faults = append(f.Faults, migrates(cache, f.MainPath, dropIn)...)
	return f, nil
}

// Servable returns why the kubelet would have no runtime if containerd were started now
// with its present files; nil if it would have one. It is checked before each restart.
// Notes are about files that have no effect.
func Servable(ctx context.Context, t Target) (notes []string, _ error) {
	mainFile, err := filepath.Abs(t.MainFile)
	if err != nil {
		return nil, fmt.Errorf("find containerd's configuration: %w", err)
	}
	all, missing, err := files(mainFile, t.With)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil // then it uses its defaults
	}
	if err != nil {
		return nil, fmt.Errorf("read containerd's configuration: %w", err)
	}
	out, err := t.dumpWith(ctx, t.With)
	if err != nil {
		return nil, tooNew(all, err)
	}
	effective, err := parse("containerd config dump", out)
	if err != nil {
		return nil, err
	}
	return unconverted(all, effective), Plan{Conflicts: located(all, append(notThere(missing), findFaults(effective, cgroupV1())...))}.Err()
}

// Without returns the snapshotter and the sandbox image that containerd uses without a drop-in.
func Without(ctx context.Context, t Target, dropIn string) (snapshotter, sandboxImage string, _ error) {
	out, err := t.dumpWith(ctx, t.with(dropIn, nil))
	if err != nil {
		return "", "", err
	}
	effective, err := parse("containerd config dump", out)
	if err != nil {
		return "", "", err
	}
	snapshotter, _ = effective.text("plugins", pluginImages, "snapshotter")
	sandboxImage, _ = effective.text("plugins", pluginImages, "pinned_images", "sandbox")
	return cmp.Or(snapshotter, "overlayfs"), sandboxImage, nil
}

// notThere reports missing files that others import by name. `config dump` ignores them
// and everything after them, and containerd does not start.
func notThere(missing []string) []Conflict {
	var out []Conflict
	for _, path := range missing {
		out = append(out, Conflict{"imports", path + " is named there and is missing: containerd would not start", "take it out of the list, or write a pattern with a star"})
	}
	return out
}

// Write makes the plan and writes its file. Then it checks that containerd now has what
// was planned and everything else as before; if not, it restores the previous file and
// reports the differences. The error is [ErrConflict] if the plan must not be carried
// out.
func Write(ctx context.Context, t Target, o Options) (Plan, error) {
	before, p, err := examine(ctx, t, o)
	if err != nil {
		return p, err
	}
	if err := p.Err(); err != nil {
		return p, err
	}
	if p.Unchanged {
		return p, nil
	}
	if p.Replaces {
		if err := t.backup(p.Path); err != nil {
			return p, err
		}
	}
	old, err := readFile(p.Path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return p, fmt.Errorf("read the drop-in: %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(p.Path), 0o755); err != nil {
		return p, fmt.Errorf("make the folder of drop-ins: %w", err)
	}
	if err := replaceFile(p.Path, p.Content); err != nil {
		return p, err
	}
	if err := t.verify(ctx, before, o); err != nil {
		undo := func() error { return removeFile(p.Path) }
		if old != nil {
			undo = func() error { return replaceFile(p.Path, old) }
		}
		return p, errors.Join(err, undo())
	}
	return p, nil
}

func (t Target) verify(ctx context.Context, before []byte, o Options) error {
	after, err := t.dump(ctx)
	if err != nil {
		return fmt.Errorf("with the drop-in: %w; it was taken away again", err)
	}
	differences, err := Verify(before, after, o)
	if err != nil {
		return err
	}
	if len(differences) > 0 {
		return fmt.Errorf("%w: with the drop-in containerd's configuration is not what was planned, so it was taken away again:\n  %s",
			ErrConflict, strings.Join(differences, "\n  "))
	}
	return nil
}

// Verify compares two outputs of `containerd config dump`, from before and after a
// drop-in, and returns the differences from what is expected: our values, and
// everything else unchanged.
func Verify(before, after []byte, o Options) ([]string, error) {
	old, err := parse("containerd config dump, before", before)
	if err != nil {
		return nil, err
	}
	now, err := parse("containerd config dump, after", after)
	if err != nil {
		return nil, err
	}
	var out []string
	if there := now.table("proxy_plugins", Snapshotter); !same(there, o) {
		out = append(out, fmt.Sprintf("proxy_plugins.%s is (%s): another file sets it later", Snapshotter, describe(there)))
	}
	if sn, _ := now.text("plugins", pluginImages, "snapshotter"); sn != Snapshotter {
		out = append(out, fmt.Sprintf("%s is %q: another file sets it later", key(pluginImages, "snapshotter"), sn))
	}
	if !slices.ContainsFunc(now.list("plugins", pluginTransfer, "unpack_config"), func(v any) bool {
		e, ok := v.(map[string]any)
		return ok && e["snapshotter"] == Snapshotter && e["platform"] == o.Platform
	}) {
		out = append(out, key(pluginTransfer, "unpack_config")+" has no entry for the snapshotter: another file sets it later")
	}
	if n, _ := now.integer("plugins", pluginTransfer, "max_concurrent_unpacks"); o.MaxConcurrentUnpacks > 0 && n != o.MaxConcurrentUnpacks {
		out = append(out, fmt.Sprintf("%s is %d: another file sets it later", key(pluginTransfer, "max_concurrent_unpacks"), n))
	}
	for _, t := range []tree{old, now} {
		delete(t, "imports") // a list of patterns, which the drop-in does not change
		delete(t.table("proxy_plugins"), Snapshotter)
		if len(t.table("proxy_plugins")) == 0 {
			delete(t, "proxy_plugins")
		}
		delete(t.table("plugins", pluginImages), "snapshotter")
		delete(t.table("plugins", pluginTransfer), "unpack_config")
		if o.MaxConcurrentUnpacks > 0 {
			delete(t.table("plugins", pluginTransfer), "max_concurrent_unpacks")
		}
	}
	return append(out, compare("", old, now)...), nil
}

// compare lists the keys whose values differ.
func compare(path string, old, now tree) []string {
	names := map[string]bool{}
	for _, t := range []tree{old, now} {
		for name := range t {
			names[name] = true
		}
	}
	var out []string
	for name := range names {
		at := strings.TrimPrefix(path+"."+bareOrQuoted(name), ".")
		a, aTable := old[name].(map[string]any)
		b, bTable := now[name].(map[string]any)
		switch {
		case aTable && bTable:
			out = append(out, compare(at, a, b)...)
		case !reflect.DeepEqual(old[name], now[name]):
			out = append(out, fmt.Sprintf("%s would become %v, and was %v", at, now[name], old[name]))
		}
	}
	slices.Sort(out)
	return out
}

// ErrNotOurs says that a file is not removed, because cleave has not written it, or not
// in this form.
var ErrNotOurs = errors.New("the file is not as cleave wrote it")

// Remove removes the drop-in, and reports whether there was one. A file that cleave did
// not write, or that was changed since, stays: [ErrNotOurs].
func Remove(path string) (bool, error) {
	file, err := readFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("remove the drop-in: %w", err)
	}
	switch inspect(file) {
	case foreign, absent:
		return false, fmt.Errorf("remove %s: %w: it was not written by cleave; look at it and remove it by hand", path, ErrNotOurs)
	case edited:
		return false, fmt.Errorf("remove %s: %w: it was changed since; look at it and remove it by hand", path, ErrNotOurs)
	case written:
	}
	return true, removeFile(path)
}

// backup copies a file into the backup folder, named by its content, so that no copy is
// ever overwritten by another.
func (t Target) backup(path string) error {
	old, err := readFile(path)
	if err != nil {
		return fmt.Errorf("back up the drop-in: %w", err)
	}
	if err := os.MkdirAll(t.BackupDir, 0o700); err != nil {
		return fmt.Errorf("make the folder of backups: %w", err)
	}
	name := filepath.Base(path) + "." + checksum(string(old))[:12]
	return replaceFile(filepath.Join(t.BackupDir, name), old)
}

// readFile reads a regular file; a missing one is fs.ErrNotExist.
func readFile(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	if info.Size() > maxFileBytes {
		return nil, fmt.Errorf("%s is larger than %d bytes", path, maxFileBytes)
	}
	text, err := os.ReadFile(path)
	if err == nil && text == nil {
		text = []byte{}
	}
	return text, err
}

// replaceFile replaces a file atomically: a reader sees the old or the new content,
// also after a power failure.
func replaceFile(path string, content []byte) (err error) {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*.tmp")
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("write %s: %w", path, err), ignoreMissing(os.Remove(f.Name())))
		}
	}()
	_, err = f.Write(content)
	if err == nil {
		err = f.Chmod(0o644)
	}
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), path); err != nil {
		return err
	}
	return statefile.SyncDir(filepath.Dir(path))
}

func removeFile(path string) error {
	if err := os.Remove(path); err != nil {
		return fmt.Errorf("remove the drop-in: %w", err)
	}
	return statefile.SyncDir(filepath.Dir(path))
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
