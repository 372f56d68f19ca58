package ctdconfig

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pelletier/go-toml/v2/unstable"
)

// An entry is a key or the head of a table, as a file has it.
type entry struct {
	// at is "file:line".
	at   string
	path []string
	// value is set for a key with a string.
	value string
}

// entries lists those of a file that has been parsed before.
func (f file) entries() (all []entry) {
	var p unstable.Parser
	var table []string
	for p.Reset(f.text); p.NextExpression(); {
		node := p.Expression()
		var e entry
		for keys := node.Key(); keys.Next(); {
			e.path = append(e.path, string(keys.Node().Data))
			e.at = fmt.Sprintf("%s:%d", f.path, p.Shape(keys.Node().Raw).Start.Line)
		}
		if node.Kind != unstable.KeyValue {
			table = e.path
		} else if e.path = slices.Concat(table, e.path); node.Value().Kind == unstable.String {
			e.value = string(node.Value().Data)
		}
		all = append(all, e)
	}
	return all
}

// belowPlugin is a dotted key without the name of its plugin, which differs between the versions of the configuration.
func belowPlugin(key string) string {
	if rest, quoted := strings.CutPrefix(key, `plugins."`); quoted {
		_, key, _ = strings.Cut(rest, `".`)
	}
	return key
}

// lineOf returns "file:line" for the last file that sets a dotted key; empty if none does.
func lineOf(all []file, key string) string {
	wanted := belowPlugin(key)
	for _, f := range slices.Backward(all) {
		for _, e := range f.entries() {
			if len(e.path) > 2 && e.path[0] == "plugins" {
				e.path = e.path[2:]
			}
			if name := strings.Join(e.path, "."); name == wanted || strings.HasPrefix(name, wanted+".") {
				return e.at
			}
		}
	}
	return ""
}

// located adds to the remedy of each conflict where its setting is.
func located(all []file, conflicts []Conflict) []Conflict {
	for at, c := range conflicts {
		if line := lineOf(all, c.Key); line != "" {
			conflicts[at].Remedy += " (" + line + ")"
		}
	}
	return conflicts
}

// Mentions returns [ErrConflict] with each line that would still name the split snapshotter, or the moved socket, after the files
// in [Target.With] are deleted. `containerd config migrate` and other tools copy such lines out of cleave's drop-ins.
func Mentions(t Target) error {
	var snapshotter, socket bool
	for path, content := range t.With {
		snapshotter = snapshotter || content == nil && filepath.Base(path) == filepath.Base(DefaultDropIn)
		socket = socket || content == nil && filepath.Base(path) == filepath.Base(DefaultRedirect)
	}
	if !snapshotter && !socket {
		return nil
	}
	all, _, err := files(t.MainFile, t.With)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read containerd's configuration: %w", err)
	}
	var found []Conflict
	for _, f := range all {
		defined := false
		for _, e := range f.entries() {
			ofPlugin := len(e.path) > 1 && e.path[0] == "proxy_plugins" && e.path[1] == Snapshotter
			names := e.path[len(e.path)-1] == "snapshotter" && e.value == Snapshotter
			switch {
			case snapshotter && ofPlugin && !defined:
				defined = true
				found = append(found, Conflict{e.at, "defines the split snapshotter", "delete the table proxy_plugins." + Snapshotter + " and those below it"})
			case snapshotter && names && slices.Contains(e.path, "unpack_config"):
				found = append(found, Conflict{e.at, "unpacks images for the split snapshotter", "delete this entry of unpack_config"})
			case snapshotter && names:
				found = append(found, Conflict{e.at, "names the split snapshotter, so no pod would start", `write "overlayfs" instead`})
			case socket && filepath.Base(e.value) == redirectName:
				found = append(found, Conflict{e.at, "names the socket behind cleave, so the kubelet would have no runtime", "write containerd's usual socket instead"})
			}
		}
	}
	return Plan{Conflicts: found}.Err()
}

// ChangedSince reports whether one of the files of a configuration was written after a moment.
func ChangedSince(mainFile string, since time.Time) (bool, error) {
	all, _, err := files(mainFile, nil)
	if err != nil {
		return false, fmt.Errorf("read containerd's configuration: %w", err)
	}
	return slices.ContainsFunc(all, func(f file) bool {
		info, err := os.Stat(f.path)
		return err == nil && info.ModTime().After(since)
	}), nil
}
