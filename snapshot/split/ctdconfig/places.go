package ctdconfig

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
)

// Places says where containerd keeps its files.
type Places struct {
	// Root is its root folder, Snapshotter that of its pods.
	Root, Snapshotter string
	// OverlayRoot is the folder of overlayfs, if that is set.
	OverlayRoot string
	// SplitRoot is the folder that it names for the split snapshotter; empty without that.
	SplitRoot string
	// PluginDirs are the folders of its network plugins.
	PluginDirs []string
}

// PlacesOf reads them from containerd's configuration. args are its command line, which overrides that.
func PlacesOf(ctx context.Context, t Target, args []string) (Places, error) {
	var effective tree
	if _, err := os.Stat(t.MainFile); !errors.Is(err, fs.ErrNotExist) { // without a file it uses its defaults
		out, err := t.dump(ctx)
		if err != nil {
			return Places{}, err
		}
		if effective, err = parse("containerd config dump", out); err != nil {
			return Places{}, err
		}
	}
	root, _ := effective.text("root")
	snapshotter, _ := effective.text("plugins", pluginImages, "snapshotter")
	before2, _ := effective.text("plugins", pluginCRI, "containerd", "snapshotter")
	overlayRoot, _ := effective.text("plugins", pluginOverlay, "root_path")
	splitRoot, _ := effective.text("proxy_plugins", Snapshotter, "exports", "root")
	return Places{
		Root: cmp.Or(flagOf(args, "root"), root, "/var/lib/containerd"), Snapshotter: cmp.Or(snapshotter, before2, overlayfs),
		OverlayRoot: overlayRoot, SplitRoot: splitRoot, PluginDirs: pluginDirs(effective),
	}, nil
}

// pluginDirs reads the key of containerd 2.1 and later, and the one before it, which takes precedence where it is set.
func pluginDirs(effective tree) []string {
	for _, plugin := range []string{pluginRuntime, pluginCRI} {
		if dir, _ := effective.text("plugins", plugin, "cni", "bin_dir"); dir != "" {
			return []string{dir}
		}
		if dirs := effective.texts("plugins", plugin, "cni", "bin_dirs"); len(dirs) > 0 {
			return dirs
		}
	}
	return []string{"/opt/cni/bin"}
}

// NamesContainerRoot reports whether a drop-in was made with [Options.ContainerRoot].
func NamesContainerRoot(dropIn []byte) bool {
	content, _ := parse("", dropIn) //nolint:errcheck // then it has no values
	return content.value("proxy_plugins", Snapshotter, "exports", "images") != nil
}
