package reclaim

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/fsstats/walk"
	"github.com/cleave-cri/cleave/snapshot/inventory"
	"github.com/cleave-cri/cleave/snapshot/ondisk"
)

// offlineGarbage lists what containerd's files prove to be garbage. Its records stay, and are valid without the files.
func (r *Reclaimer) offlineGarbage(ctx context.Context) ([]Garbage, error) {
	if r.Files.Store == nil {
		return nil, errors.New("its database was not found or is damaged")
	}
	logs, err := Orphans{Find: r.logsWithoutPod}.garbage(ctx, nil)
	return slices.Concat(logs, r.stoppedDownloads(ctx), r.olderInstances(ctx)), err
}

// usage measures a folder; the figure is zero if that fails.
func (r *Reclaimer) usage(ctx context.Context, folder string) inventory.Figure {
	on, errOn := r.Node.FilesystemOf(folder)
	used, err := walk.Measure(ctx, folder, walk.Options{})
	if err != nil || errOn != nil {
		return inventory.Figure{}
	}
	return inventory.Figure{Filesystem: on.Device.String(), Bytes: used.Bytes, Inodes: used.Inodes}
}

// logsWithoutPod finds the log folders of pods of which neither containerd nor the kubelet has anything.
func (r *Reclaimer) logsWithoutPod(ctx context.Context, _ *inventory.Picture) (out []Orphan, _ error) {
	inKubelet := func(uid string) error {
		_, err := os.Lstat(filepath.Join(r.NodeFS, "pods", uid))
		return err
	}
	// The kubelet is usually down, too. A pod that both have shows that its folder and the database are this node's.
	inRuntime, sameNode := map[string]bool{}, false
	for _, c := range r.Files.Containers {
		if uid := c.Labels[inventory.LabelPodUID]; uid != "" {
			inRuntime[uid], sameNode = true, sameNode || inKubelet(uid) == nil
		}
	}
	if !sameNode {
		return nil, nil
	}
	folders, err := os.ReadDir(r.Logs.Dir())
	for _, f := range folders {
		m := podDir.FindStringSubmatch(f.Name())
		if m == nil || inRuntime[m[1]] || !errors.Is(inKubelet(m[1]), fs.ErrNotExist) {
			continue
		}
		if info, err := f.Info(); err == nil && info.IsDir() && time.Since(info.ModTime()) > startMargin {
			path := filepath.Join(r.Logs.Dir(), f.Name())
			out = append(out, Orphan{Name: "logs " + path, Logs: path, Since: info.ModTime(), Takes: []inventory.Figure{r.usage(ctx, path)}})
		}
	}
	return out, err
}

// stoppedDownloads lists the unfinished downloads of a containerd that is not running. One that hangs may go on with them.
func (r *Reclaimer) stoppedDownloads(ctx context.Context) (out []Garbage) {
	ingest := filepath.Join(r.Files.ContentRoot, "ingest")
	folders, err := os.ReadDir(ingest)
	if err != nil || r.Files.whileStopped(func() error { return nil }) != nil {
		return nil
	}
	for _, f := range folders {
		path := filepath.Join(ingest, f.Name())
		data, err := os.Lstat(filepath.Join(path, "data"))
		if err != nil {
			continue
		}
		// Without its data containerd takes a download for absent, and begins anew (plugins/content/local: status).
		remove := func() error { return removeIn(ingest, filepath.Join(f.Name(), "data"), f.Name()) }
		out = append(out, Garbage{
			Kind: BrokenPulls, ID: path, Name: fmt.Sprintf("download %.12s", f.Name()), Since: data.ModTime(),
			Files:  map[string]inventory.Figure{path: r.usage(ctx, path)},
			remove: func(context.Context) error { return r.Files.whileStopped(remove) },
		})
	}
	return out
}

// olderInstances lists the containers that have exited and have a newer instance.
func (r *Reclaimer) olderInstances(ctx context.Context) (out []Garbage) {
	newer, neededLogs := map[[2]string]bool{}, map[string]bool{}
	for _, c := range slices.SortedFunc(maps.Values(r.Files.Containers), func(a, b ondisk.Container) int { return b.CreatedAt.Compare(a.CreatedAt) }) {
		uid, name, log := c.Labels[inventory.LabelPodUID], c.Labels[nameLabel], c.LogPath()
		at, exited := r.Files.Exited(c.ID)
		if key := [2]string{uid, name}; uid == "" || name == "" || !exited || !newer[key] {
			newer[key], neededLogs[log] = true, true
			continue
		}
		if neededLogs[log] { // the count of restarts, which names it, has begun anew
			log = ""
		}
		if g := r.olderInstance(ctx, c, log); len(g.Files) > 0 {
			g.Since = at
			out = append(out, g)
		}
	}
	return out
}

// olderInstance is the logs and the writable layer of one of them.
func (r *Reclaimer) olderInstance(ctx context.Context, c ondisk.Container, log string) Garbage {
	g := Garbage{Kind: OldContainers, ID: c.ID, Files: map[string]inventory.Figure{}}
	g.Name = fmt.Sprintf("container %s (%.12s) of %s/%s", c.Labels[nameLabel], c.ID, c.Labels[namespaceLabel], c.Labels[inventory.LabelPodName])
	upper := r.Files.Upper(c.ID)
	if upper != "" && unmounted(upper) == nil {
		if used := r.usage(ctx, upper); used.Inodes > 1 {
			g.Files[upper] = used
		}
	}
	seen := map[garbage.LogFile]bool{}
	_ = r.Containers.eachLog(log, func(root *logRoot, name string) error { //nolint:errcheck // logs that were not seen stay
		if f, err := root.file(name); err == nil && root.unused(name) == nil {
			path, figure := r.logFigure(f)
			g.Files[path], seen[f] = figure, true
		}
		return nil
	})
	g.remove = func(context.Context) error {
		if _, listed := g.Files[upper]; listed {
			if _, err := emptyLayer(upper); err != nil {
				return err
			}
		}
		return r.Containers.eachLog(log, func(root *logRoot, name string) error {
			if f, err := root.file(name); err != nil || !seen[f] || root.unused(name) != nil {
				return nil
			}
			return root.remove(name)
		})
	}
	return g
}
