// Package ctdconfig generates the containerd configuration that cleave needs: a drop-in
// file for the split snapshotter, and one that moves containerd's socket. Each plan is a
// pure function of containerd's present configuration, and changes nothing else in it.
//
// It knows containerd's configuration and nothing of the snapshotter itself. cmd may import
// it; of this module it imports only config/strict.
package ctdconfig

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2"

	"github.com/cleave-cri/cleave/config/strict"
)

// Snapshotter is the split snapshotter's name in containerd. It can't be "overlayfs": with
// two plugins of one name containerd does not start (CTD-36).
const Snapshotter = "cleave"

// Default paths.
const (
	DefaultMainFile = "/etc/containerd/config.toml"
	DefaultDropIn   = "/etc/containerd/conf.d/99-cleave-snapshotter.toml"
)

// The supported versions of containerd's configuration. Version 1 has short names of
// plugins, 2 the CRI in one plugin, 3 in several; 4 moves the server's own keys, which are
// not ours (containerd 2.4, cmd/containerd/server/config).
const (
	oldestVersion = 2
	newestVersion = 4
	// oldestDumped is the oldest version that a containerd fit for the split prints: 2.0
	// prints 3. One that prints 2 is a 1.x, where a drop-in replaces a plugin's
	// whole section instead of adding to it.
	oldestDumped = 3
	// oldestSplit is the oldest version with the CRI in several plugins.
	oldestSplit = 3
)

// Options are the values for the drop-in.
type Options struct {
	// Address is the absolute path of the snapshotter's socket.
	Address string
	// ImageRoot is the absolute path of the folder for image layers. Without ContainerRoot, containerd
	// reports it to the kubelet as the image filesystem (CTD-4).
	ImageRoot string
	// ContainerRoot, unless empty, is that of the folder for writable layers, which containerd then reports instead. A kubelet
	// watches only the reported filesystem besides its own, and ranks pods as if their writable layers were there.
	ContainerRoot string
	// Platform is the platform for which images are unpacked, such as "linux/amd64".
	Platform string
	// RemapIDs declares that the snapshotter maps user and group IDs at the mount,
	// so that a pod with a user namespace needs no copy of its image (CTD-30).
	RemapIDs bool
	// Rebase declares that layers may be unpacked in parallel (CTD-34).
	Rebase bool
	// MaxConcurrentUnpacks is how many layers of an image containerd unpacks
	// concurrently. 0 keeps the configured value; containerd's default is 1.
	MaxConcurrentUnpacks int
	// DropIn is the absolute path of the file to write.
	DropIn string
}

// Facts are the input of a plan.
type Facts struct {
	// Dump is the output of `containerd config dump`: all files merged, in the
	// newest version that this containerd supports.
	Dump []byte
	// MainPath is the absolute path of the main file, Main its content.
	MainPath string
	Main     []byte
	// DropIn is the present content of Options.DropIn, nil if the file does not exist.
	DropIn []byte
	// Version is the version for the drop-in; 0 for the main file's.
	Version int
	// Faults are settings that containerd's CRI would reject; Notes are other
	// remarks about the present files.
	Faults []Conflict
	Notes  []string
	// Nodeadm says that the main file is regenerated at each boot from a NodeConfig.
	Nodeadm bool

	// files are containerd's, without the drop-in.
	files []file
}

// Plan says what has to be done. It is a value: making one changes nothing.
type Plan struct {
	// Path and Content are the file to write.
	Path    string
	Content []byte
	// Unchanged says that the file already has this content.
	Unchanged bool
	// Replaces says that it replaces another file of ours.
	Replaces bool
	// ImportLine is the line that the main file needs to import the drop-in; empty
	// if it already does. ImportHint says where the line belongs.
	ImportLine, ImportHint string
	// Conflicts forbid writing the file. It may be written if there are none.
	Conflicts []Conflict
	// Notes are changes that are not obvious.
	Notes []string
	// SandboxImage is the image that containerd uses for the sandboxes of pods.
	SandboxImage string
}

// Conflict is a setting in containerd's configuration that does not allow the snapshotter.
type Conflict struct {
	// Key is the setting, Reason the problem, Remedy the solution.
	Key, Reason, Remedy string
}

// String formats all of it in one line.
func (c Conflict) String() string { return c.Key + ": " + c.Reason + ": " + c.Remedy }

// ErrConflict says that a plan can't be carried out.
var ErrConflict = errors.New("containerd's configuration does not allow it")

// Err is nil if the plan may be carried out, otherwise [ErrConflict] with all conflicts,
// one per line.
func (p Plan) Err() error {
	if len(p.Conflicts) == 0 && p.ImportLine == "" {
		return nil
	}
	var lines []string
	for _, c := range p.Conflicts {
		lines = append(lines, "  "+c.String())
	}
	if lines = strict.Abridge(lines); p.ImportLine != "" {
		lines = append(lines, "  "+p.ImportHint+":", "    "+p.ImportLine)
	}
	return fmt.Errorf("%w:\n%s", ErrConflict, strings.Join(lines, "\n"))
}

// SyntaxError is an error in a file that is not valid TOML.
type SyntaxError struct {
	File string
	// Line and Column count from 1; 0 means that the position is unknown.
	Line, Column int
	Message      string
}

// Error formats "file:line:column: message".
func (e SyntaxError) Error() string {
	if e.Line == 0 {
		return fmt.Sprintf("%s: %s", e.File, e.Message)
	}
	return fmt.Sprintf("%s:%d:%d: %s", e.File, e.Line, e.Column, e.Message)
}

// parse decodes a file into a tree.
func parse(name string, text []byte) (tree, error) {
	for mark, encoding := range map[string]string{"\xef\xbb\xbf": "UTF-8", "\xff\xfe": "UTF-16", "\xfe\xff": "UTF-16"} {
		if bytes.HasPrefix(text, []byte(mark)) {
			return nil, SyntaxError{File: name, Line: 1, Column: 1,
				Message: "the file begins with a " + encoding + " byte order mark, so containerd can't start: save it as UTF-8 without the mark"}
		}
	}
	var t tree
	err := toml.Unmarshal(text, &t)
	if err == nil {
		return t, nil
	}
	out := SyntaxError{File: name, Message: strings.TrimPrefix(err.Error(), "toml: ")}
	var at *toml.DecodeError
	if errors.As(err, &at) {
		out.Line, out.Column = at.Position()
		// The parser names the first byte of such a character as if it were one.
		if lines := bytes.Split(text, []byte("\n")); out.Line <= len(lines) && out.Column <= len(lines[out.Line-1]) {
			if r, size := utf8.DecodeRune(lines[out.Line-1][out.Column-1:]); size > 1 {
				out.Message = fmt.Sprintf("the character %U (%c) is not valid here: web pages put such in place of plain spaces, quotes and dashes", r, r)
			}
		}
	}
	return nil, out
}

// Make plans the drop-in. The error is a [SyntaxError], or names an option or version that
// is not supported.
func Make(f Facts, o Options) (Plan, error) {
	if err := o.check(); err != nil {
		return Plan{}, err
	}
	main, effective, version, err := f.trees()
	if err != nil {
		return Plan{}, err
	}
	if err := splittable(effective); err != nil {
		return Plan{}, err
	}
	unpack, err := unpackEntries(effective, o.Platform)
	if err != nil {
		return Plan{}, err
	}
	p := Plan{Path: o.DropIn, Content: content(version, o, unpack)}
	p.SandboxImage, _ = effective.text("plugins", pluginImages, "pinned_images", "sandbox")
	p.Conflicts = append(conflicts(effective, f.DropIn, o), f.Faults...)
	p.Notes = append(notes(effective, o), f.Notes...)
	p.ImportLine, p.ImportHint = f.importLine(main, o.DropIn)
	switch state := inspect(f.DropIn); {
	case slices.Equal(f.DropIn, p.Content):
		p.Unchanged = true
	case state == foreign:
		p.Conflicts = append(p.Conflicts, Conflict{o.DropIn, "the file is there and was not written by cleave", "move it away"})
	case state != absent:
		p.Replaces = true
	}
	return p, nil
}

// trees parses the main file and containerd's output; version is the one for the drop-in.
func (f Facts) trees() (main, effective tree, version int, err error) {
	if effective, err = parse("containerd config dump", f.Dump); err != nil {
		return nil, nil, 0, err
	}
	if main, err = parse(f.MainPath, f.Main); err != nil {
		return nil, nil, 0, err
	}
	version, err = versionFor(f.MainPath, main, effective)
	return main, effective, cmp.Or(f.Version, version), err
}

func (o Options) check() error {
	for _, p := range []struct{ name, value string }{{"socket", o.Address}, {"image root", o.ImageRoot}, {"container root", cmp.Or(o.ContainerRoot, "/")}, {"drop-in", o.DropIn}} {
		if !filepath.IsAbs(p.value) || strings.ContainsFunc(p.value, isControl) {
			return fmt.Errorf("plan containerd's configuration: the %s %q must be an absolute path without control characters", p.name, p.value)
		}
	}
	if o.Platform == "" || strings.ContainsFunc(o.Platform, isControl) {
		return fmt.Errorf("plan containerd's configuration: platform %q: name one such as linux/amd64", o.Platform)
	}
	if o.MaxConcurrentUnpacks < 0 {
		return fmt.Errorf("plan containerd's configuration: %d layers at a time: choose 1 or more, or 0 to leave it as it is", o.MaxConcurrentUnpacks)
	}
	return nil
}

// versionFor is the version of the main file: a drop-in has the same, so that both work
// with an older containerd again, and no containerd reads the two differently. Up to 2.2
// the last file's version decides how all are converted, and 2.3.0 to 2.3.4 don't start
// with a drop-in that is newer (see unconverted, tooNew). A file without one counts as
// version 1.
func versionFor(path string, main, effective tree) (int, error) {
	dumped, _ := effective.integer("version")
	version, _ := main.integer("version")
	switch {
	case dumped < oldestVersion:
		return 0, fmt.Errorf("this containerd speaks configuration version %d: containerd before 1.7 is not supported: upgrade containerd", dumped)
	case dumped > newestVersion:
		return 0, fmt.Errorf("this containerd speaks configuration version %d, and this cleave knows up to %d: upgrade cleave", dumped, newestVersion)
	case version > dumped:
		return 0, fmt.Errorf("%s has version %d, and this containerd speaks up to %d: it would not start with that file", path, version, dumped)
	}
	return max(version, 1), nil
}

// versions are the possible versions of a drop-in, the best first. The second is for a main
// file that is not converted because of others' drop-ins: ours must not change that.
func (f Facts) versions() []int {
	main, err := parse(f.MainPath, f.Main)
	if err != nil {
		return []int{0}
	}
	if version, _ := main.integer("version"); version < oldestSplit {
		return []int{0, oldestSplit}
	}
	return []int{0}
}

// The examined plugins, by their names in containerd's output.
const (
	pluginImages   = "io.containerd.cri.v1.images"
	pluginRuntime  = "io.containerd.cri.v1.runtime"
	pluginTransfer = "io.containerd.transfer.v1.local"
	pluginOverlay  = "io.containerd.snapshotter.v1.overlayfs"
	pluginErofs    = "io.containerd.snapshotter.v1.erofs"
	pluginCRI      = "io.containerd.grpc.v1.cri"

	differ    = "walking"
	overlayfs = "overlayfs"
)

// needed are the plugins without which pods can't run on the snapshotter, or clients can't
// talk to containerd.
var needed = []string{
	pluginCRI, pluginImages, pluginRuntime, pluginTransfer,
	"io.containerd.differ.v1." + differ,
	"io.containerd.service.v1.snapshots-service", "io.containerd.service.v1.introspection-service",
	"io.containerd.grpc.v1.snapshots", "io.containerd.grpc.v1.leases", "io.containerd.grpc.v1.introspection",
	"io.containerd.metadata.v1.bolt", "io.containerd.gc.v1.scheduler",
}

// conflicts lists the settings in the effective configuration that don't allow the
// snapshotter.
func conflicts(effective tree, dropIn []byte, o Options) []Conflict {
	var out []Conflict
	for _, id := range effective.texts("disabled_plugins") {
		if slices.Contains(needed, id) {
			out = append(out, switchedOff(id))
		}
	}
	if there := effective.table("proxy_plugins", Snapshotter); there != nil && !ours(there, dropIn) && !same(there, o) && !copied(there, dropIn, o) {
		out = append(out, Conflict{
			"proxy_plugins." + Snapshotter,
			fmt.Sprintf("there is a proxy plugin of this name with other values (%s)", describe(there)),
			"take it out of the configuration, or make the values those of `cleave containerd-config`",
		})
	}
	// containerd counts only the default snapshotter's containers, and reports all
	// others as empty (CTD-14).
	for _, at := range []struct {
		plugin string
		path   []string
	}{{pluginRuntime, []string{"containerd", "runtimes"}}, {pluginImages, []string{"runtime_platforms"}}} {
		handlers := effective.table(append([]string{"plugins", at.plugin}, at.path...)...)
		for _, name := range slices.Sorted(maps.Keys(handlers)) {
			if sn, _ := handlers.text(name, "snapshotter"); sn != "" && sn != Snapshotter {
				out = append(out, Conflict{
					key(at.plugin, append(at.path, name, "snapshotter")...),
					fmt.Sprintf("is %q: containerd reports 0 bytes for containers of a snapshotter that is not the default", sn),
					"take the key out, so that all runtimes use one snapshotter",
				})
			}
		}
	}
	return out
}

// switchedOff reports a required plugin that is disabled. Docker's package of containerd
// disables the CRI that way, by its old name.
func switchedOff(id string) Conflict {
	if id == pluginCRI {
		return Conflict{"disabled_plugins", "the CRI is switched off, and the kubelet has no runtime without it (" + id + ")", `take "cri" out of the list, or its long name`}
	}
	return Conflict{"disabled_plugins", id + " is disabled and is needed", "take it out of the list"}
}

// ours reports whether a proxy plugin is exactly the one in our own drop-in.
func ours(there tree, dropIn []byte) bool {
	if inspect(dropIn) != written {
		return false
	}
	own, err := parse("", dropIn)
	if err != nil {
		return false
	}
	return describe(there) == describe(own.table("proxy_plugins", Snapshotter))
}

// copied reports whether a proxy plugin has come from an earlier drop-in of ours, as by `containerd config migrate`. [Verify] shows
// whether the new drop-in overrides it.
func copied(there tree, dropIn []byte, o Options) bool {
	address, _ := there.text("address")
	return inspect(dropIn) == written && address == o.Address
}

// same reports whether a proxy plugin is the one that we would write.
func same(there tree, o Options) bool {
	return describe(there) == describe(tree{
		"type": "snapshot", "address": o.Address, "exports": o.exports(), "capabilities": anys(o.capabilities()),
	})
}

// describe formats a proxy plugin's values in a fixed form.
func describe(plugin tree) string {
	kind, _ := plugin.text("type")
	address, _ := plugin.text("address")
	platform, _ := plugin.text("platform")
	capabilities := plugin.texts("capabilities")
	slices.Sort(capabilities)
	parts := []string{"type " + cmp.Or(kind, "none"), "address " + cmp.Or(address, "none"), "capabilities " + cmp.Or(strings.Join(capabilities, " "), "none")}
	if platform != "" {
		parts = append(parts, "platform "+platform)
	}
	exports := plugin.table("exports")
	for _, name := range slices.Sorted(maps.Keys(exports)) {
		// containerd adds the address itself in its output.
		if name != "address" {
			parts = append(parts, fmt.Sprintf("%s %v", name, exports[name]))
		}
	}
	return strings.Join(parts, ", ")
}

// exports are what containerd tells its clients of the snapshotter.
func (o Options) exports() map[string]any {
	if o.ContainerRoot == "" {
		return map[string]any{"root": o.ImageRoot}
	}
	return map[string]any{"root": o.ContainerRoot, "images": o.ImageRoot}
}

func (o Options) capabilities() []string {
	var out []string
	if o.RemapIDs {
		out = append(out, "remap-ids", "only-remap-ids")
	}
	if o.Rebase {
		out = append(out, "rebase")
	}
	return out
}

// DrainFirst begins the note about the containers and images of the snapshotter that is replaced.
const DrainFirst = "drain the node before containerd restarts"

// notes lists changes that become visible elsewhere.
func notes(effective tree, o Options) []string {
	var out []string
	if sn, _ := effective.text("plugins", pluginImages, "snapshotter"); sn != "" && sn != Snapshotter {
		out = append(out, fmt.Sprintf(DrainFirst+". Otherwise containers on snapshotter %q stay there until they are replaced, and containerd reports 0 bytes for them. Images are unpacked again on first use", sn))
	}
	if reason := olderPull(effective); reason != "" {
		out = append(out, reason+": containerd pulls by its older path, which ignores max_concurrent_unpacks")
	}
	if v, _ := effective.boolean("plugins", pluginImages, "discard_unpacked_layers"); v {
		out = append(out, "discard_unpacked_layers is true: containerd can't unpack its present images again. cleave reports them to the kubelet as absent, so that it pulls them again")
	}
	if o.MaxConcurrentUnpacks > 1 && !o.Rebase {
		out = append(out, "several unpacks at a time change nothing within one image, because the snapshotter does not declare rebase")
	}
	if effective.value("plugins", pluginTransfer, "unpack_config") == nil && effective.table("plugins", pluginErofs) != nil {
		out = append(out, "if you use images in EROFS form, add an entry for them to unpack_config in containerd's main file: the drop-in replaces the built-in list")
	}
	return out
}

// olderPull says why containerd pulls with its older code, which ignores unpack_config
// (CTD-52; containerd 2.4, internal/cri/config, CheckLocalImagePullConfigs).
func olderPull(effective tree) string {
	if v, known := effective.boolean("plugins", pluginImages, "use_local_image_pull"); v {
		return "use_local_image_pull is true"
	} else if !known {
		return "" // an older containerd, which has only one way to pull
	}
	if v, ok := effective.boolean("plugins", pluginImages, "disable_snapshot_annotations"); ok && !v {
		return "disable_snapshot_annotations is false"
	}
	if v, _ := effective.boolean("plugins", pluginImages, "discard_unpacked_layers"); v {
		return "discard_unpacked_layers is true"
	}
	for _, name := range []string{"mirrors", "configs", "auths"} {
		if len(effective.table("plugins", pluginImages, "registry", name)) > 0 {
			return "registry." + name + " is set"
		}
	}
	if n, ok := effective.integer("plugins", pluginImages, "max_concurrent_downloads"); ok && n != 3 {
		return fmt.Sprintf("max_concurrent_downloads of %s is %d", pluginImages, n)
	}
	if v, _ := effective.boolean("plugins", pluginImages, "image_pull_with_sync_fs"); v {
		return "image_pull_with_sync_fs is true"
	}
	return ""
}

// importLine returns the line that the main file needs to import the drop-in, and where it
// belongs. Only patterns in a file itself are used; the one that `config dump` shows by
// default is not (containerd 2.4, LoadConfigWithPlugins).
func (f Facts) importLine(main tree, dropIn string) (line, hint string) {
	imports := main.texts("imports")
	for _, pattern := range imports {
		if imported(f.MainPath, pattern, dropIn) {
			return "", ""
		}
	}
	all := make([]string, 0, len(imports)+1)
	for _, i := range append(slices.Clone(imports), filepath.Join(filepath.Dir(dropIn), "*.toml")) {
		all = append(all, quote(i))
	}
	line = "imports = [" + strings.Join(all, ", ") + "]"
	by := author(f.MainPath, f.Main)
	switch {
	case f.Nodeadm:
		return line, f.MainPath + " does not import the drop-in, and nodeadm writes it anew at each boot: " + nodeadmRemedy + ". For this boot put the line into the file too"
	case by != "":
		return line, f.MainPath + " does not import the drop-in; it needs this line, and " + by
	case len(imports) > 0 || main.value("imports") != nil:
		return line, f.MainPath + " does not import the drop-in: replace its line of imports by this one"
	}
	return line, f.MainPath + " imports no drop-ins: add this line before the first table"
}

// imported reports whether an entry of a file's imports matches a path (containerd 2.4,
// resolveImports).
func imported(file, pattern, path string) bool {
	pattern = filepath.Clean(pattern)
	if !filepath.IsAbs(pattern) {
		pattern = filepath.Join(filepath.Dir(file), pattern)
	}
	if !strings.Contains(pattern, "*") {
		return pattern == filepath.Clean(path)
	}
	ok, err := filepath.Match(pattern, filepath.Clean(path))
	return err == nil && ok
}

// The first line of a drop-in ends with the checksum of everything after it.
const mark = "# Written by `cleave containerd-config --write`; sha256 of what follows: "

// state says who has written a file.
type state int

const (
	absent state = iota
	// foreign: not written by us.
	foreign
	// edited: written by us and changed since.
	edited
	// written: as we wrote it.
	written
)

func inspect(file []byte) state {
	if file == nil {
		return absent
	}
	first, rest, _ := strings.Cut(string(file), "\n")
	sum, ok := strings.CutPrefix(first, mark)
	switch {
	case !ok:
		return foreign
	case sum != checksum(rest):
		return edited
	default:
		return written
	}
}

func checksum(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:])
}

func isControl(r rune) bool { return r < ' ' || r == 0x7f }
