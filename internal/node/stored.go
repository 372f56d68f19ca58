package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/walk"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
	"github.com/cleave-cri/cleave/snapshot/ondisk"
	"github.com/cleave-cri/cleave/snapshot/split"
)

// answerWithin is how long a command waits for a list from containerd before it takes the one in its files.
const answerWithin = 2 * time.Second

// storedRuntime puts containerd's files beside its API. They have what never changes of a layer or a container,
// without a call for each, and everything else while containerd does not answer.
type storedRuntime struct {
	api       sources
	at        runtimeFolders
	namespace string
	// other says that the socket does not look like containerd's.
	other bool
	// split configures the split snapshotter, whose database is read only while containerd does not answer.
	split config.Snapshotter

	mu sync.Mutex
	// files is nil while they can't be read; guarded by mu.
	files *ondisk.Store
	// silent is why containerd is not asked in this survey; guarded by mu.
	silent error
	// surveyed says that this is not the first survey; guarded by mu.
	surveyed bool
}

// withFiles returns sources that also use the files of the containerd in these folders.
func (api sources) withFiles(at runtimeFolders, namespace string) (sources, *storedRuntime) {
	r := &storedRuntime{api: api, at: at, namespace: namespace}
	api.store, api.mountpoints, api.workloads, api.pid, api.runtime = r, r.mountpoints, r.workloads, r.pid, r
	return api, r
}

// state returns the files, and why containerd is not asked.
func (r *storedRuntime) state() (files *ondisk.Store, silent error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.files, r.silent
}

// isSilent says that containerd is not asked in this survey.
func (r *storedRuntime) isSilent() bool {
	_, silent := r.state()
	return silent != nil
}

// list asks containerd, unless that has failed in this survey. Then it takes the answer from the files, which it has
// just read or are empty: pods are still named by their log folders.
func list[T any](ctx context.Context, r *storedRuntime, ask func(context.Context) (T, error), read func(*ondisk.Store) (T, error)) (T, error) {
	files, silent := r.state()
	if silent == nil {
		within := answerWithin
		if files == nil {
			within = askTimeout // there is little to fall back on
		}
		limited, cancel := context.WithTimeout(ctx, within)
		defer cancel()
		answer, err := ask(limited)
		if err == nil || ctx.Err() != nil || errors.Is(err, snapshot.ErrUnread) {
			return answer, err
		}
		r.mu.Lock()
		r.silent = err
		stale := r.surveyed
		r.mu.Unlock()
		if stale || r.split.Enabled() {
			files = r.read()
		}
	}
	return read(cmp.Or(files, &ondisk.Store{}))
}

// read reads the files; nil if that fails.
func (r *storedRuntime) read() (files *ondisk.Store) {
	if r.at.root != "" {
		uppers := sync.OnceValue(mountedLayers)
		files, _ = ondisk.Read(r.at.root, r.namespace, func(c ondisk.Container) string { //nolint:errcheck // Inventory reports that
			root, _, _ := strings.Cut(uppers()[c.ID], "/"+snapshotsFolder+"/")
			return root
		})
	}
	if files != nil && r.split.Enabled() && r.isSilent() {
		files.ReadSplit(split.Options{Database: r.split.Database, ImageRoot: r.split.ImageRoot, ContainerRoot: r.split.ContainerRoot})
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.files = files
	return files
}

// mountedLayers are the folders of the writable layers that are mounted, by container.
func mountedLayers() map[string]string {
	out := map[string]string{}
	_ = fsstats.EachMount(func(m fsstats.Mount) { //nolint:errcheck // then none is known
		bundle, isRoot := strings.CutSuffix(m.Mountpoint, "/rootfs")
		if upper := m.Upper(); upper != "" && isRoot && strings.Contains(bundle, "/"+inventory.TaskFolder+"/") {
			out[strings.Clone(filepath.Base(bundle))] = strings.Clone(upper)
		}
	})
	return out
}

// mountpoints is the first question of each survey.
func (r *storedRuntime) mountpoints(ctx context.Context) (images, containers []string, err error) {
	r.mu.Lock()
	first := r.files == nil && r.silent == nil && !r.surveyed
	r.silent, r.surveyed = nil, !first
	r.mu.Unlock()
	if first {
		r.read()
	}
	images, err = list(ctx, r, func(ctx context.Context) (_ []string, err error) {
		images, containers, err = r.api.mountpoints(ctx)
		return images, err
	}, func(files *ondisk.Store) ([]string, error) { return r.imagesFolder(files), nil })
	return images, containers, err
}

// imagesFolder has the folder of the snapshotter that most containers use; it is empty if not even the root is known.
func (r *storedRuntime) imagesFolder(files *ondisk.Store) []string {
	users := map[string]int{}
	for _, c := range files.Containers {
		users[c.Snapshotter]++
	}
	switch {
	case len(files.Snapshotters) > 0:
		return []string{slices.MaxFunc(files.Snapshotters, func(a, b snapshot.Snapshotter) int {
			return cmp.Or(cmp.Compare(users[a.Name], users[b.Name]), cmp.Compare(a.Name, b.Name))
		}).Root}
	case r.at.root != "":
		return []string{r.at.root}
	}
	return nil
}

// Inventory implements store.
func (r *storedRuntime) Inventory(ctx context.Context) (snapshot.Inventory, error) {
	return list(ctx, r, r.api.store.Inventory, func(files *ondisk.Store) (snapshot.Inventory, error) {
		switch {
		case files.Containers == nil && r.other:
			return snapshot.Inventory{}, fmt.Errorf("%w without the runtime, so layers count as having no owner", snapshot.ErrUnread)
		case files.Containers == nil:
			return snapshot.Inventory{}, fmt.Errorf("%w: containerd's database was not found or is damaged, so layers count as having no owner", snapshot.ErrUnread)
		case len(files.Unread) > 0:
			return files.Inventory, fmt.Errorf("%w without containerd: the layers of %s count as having no owner", snapshot.ErrUnread, strings.Join(files.Unread, " and "))
		}
		return files.Inventory, nil
	})
}

// layer finds a layer in the files. While containerd answers it does so only for overlayfs: other snapshotters may
// know better than their database.
func (r *storedRuntime) layer(l snapshot.Layer) (_ ondisk.Layer, ok bool, silent error) {
	files, silent := r.state()
	if files == nil || silent == nil && l.Snapshotter != "overlayfs" {
		return ondisk.Layer{}, false, silent
	}
	found, ok := files.Layer(l)
	return found, ok, silent
}

// Folders implements store.
func (r *storedRuntime) Folders(ctx context.Context, l snapshot.Layer) (snapshot.Folders, error) {
	if found, ok, silent := r.layer(l); ok || silent != nil {
		return found.Folders, nil
	}
	return r.api.store.Folders(ctx, l)
}

// Usage implements store.
func (r *storedRuntime) Usage(ctx context.Context, l snapshot.Layer) (inventory.Figure, error) {
	switch found, ok, silent := r.layer(l); {
	case found.Unmeasured != "":
		used, err := walk.Measure(ctx, found.Unmeasured, walk.Options{})
		return inventory.Figure{Bytes: used.Bytes, Inodes: used.Inodes}, err
	case ok && l.Class == snapshot.Image:
		return found.Usage, nil
	case silent != nil:
		return inventory.Figure{}, silent
	}
	return r.api.store.Usage(ctx, l)
}

func (r *storedRuntime) workloads(ctx context.Context) (Workloads, error) {
	return list(ctx, r, r.api.workloads, func(files *ondisk.Store) (w Workloads, _ error) {
		all := slices.SortedFunc(maps.Values(files.Containers), func(a, b ondisk.Container) int { return a.CreatedAt.Compare(b.CreatedAt) })
		for _, c := range all {
			// containerd sets these itself (internal/cri/annotations), whatever the pod has.
			var spec struct{ Annotations map[string]string }
			if json.Unmarshal(c.Spec, &spec) != nil {
				continue
			}
			of := func(name string) string { return spec.Annotations["io.kubernetes.cri."+name] }
			switch _, running := r.firstProcess(c.ID); of("container-type") {
			case "sandbox":
				w.Sandboxes = append(w.Sandboxes, Sandbox{ID: c.ID, Namespace: of("sandbox-namespace"), Name: of("sandbox-name"), UID: of("sandbox-uid"), Ready: running, CreatedAt: c.CreatedAt})
			case "container":
				w.Containers = append(w.Containers, Container{ID: c.ID, Name: of("container-name"), SandboxID: of("sandbox-id"), Running: running, CreatedAt: c.CreatedAt, ImageID: c.Image})
			}
		}
		return w, nil
	})
}

// firstProcess reads a container's first process from its bundle; ok is false if that has ended.
func (r *storedRuntime) firstProcess(id string) (pid int, ok bool) {
	text, err := os.ReadFile(filepath.Join(r.at.state, inventory.TaskFolder, r.namespace, id, "init.pid"))
	if r.at.state == "" || err != nil {
		return 0, false
	}
	pid, err = strconv.Atoi(strings.TrimSpace(string(text)))
	// Another process may have its number by now.
	groups, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cgroup") //nolint:errcheck // it has ended
	return pid, err == nil && strings.Contains(string(groups), id)
}

func (r *storedRuntime) pid(ctx context.Context, id string) (pid int, ok bool) {
	if pid, ok = r.firstProcess(id); ok {
		return pid, true
	}
	if r.isSilent() {
		return 0, false
	}
	return r.api.pid(ctx, id)
}

func (r *storedRuntime) folders(ctx context.Context) (runtimeFolders, error) {
	return list(ctx, r, r.api.runtime.folders, func(*ondisk.Store) (runtimeFolders, error) { return r.at, nil })
}

func (r *storedRuntime) mounts(ctx context.Context, container string) ([]specMount, error) {
	files, silent := r.state()
	if files != nil && files.Containers[container].Spec != nil {
		return mountsIn(container, files.Containers[container].Spec)
	}
	if silent != nil {
		return nil, silent
	}
	return r.api.runtime.mounts(ctx, container)
}
