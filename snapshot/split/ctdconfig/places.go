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
	return Places{cmp.Or(flagOf(args, "root"), root, "/var/lib/containerd"), cmp.Or(snapshotter, before2, overlayfs), overlayRoot}, nil
}
