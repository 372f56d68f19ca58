// Package orphans finds what has no owner in and around containerd's store, for `cleave orphans` and for the list of garbage.
package orphans

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/walk"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node/store"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// resumeWait is how long the kubelet's next attempt may use the data of a broken pull before a search is started for it.
const resumeWait = time.Minute

// blobFile matches the files that containerd's garbage collector knows as blobs.
var blobFile = regexp.MustCompile(`/sha256/[0-9a-f]{64}$`)

// kubeletFolders are the kubelet's folders of logs and of pods. With the zero value neither is
// judged.
type kubeletFolders struct{ logs, pods string }

func foldersOf(s kubelet.Settings) kubeletFolders {
	return kubeletFolders{logs: s.PodLogsDir.Value, pods: filepath.Join(s.RootDir.Value, "pods")}
}

// Read reads the store and the folders around it and lists what has no
// owner. Nothing is removed.
func Read(ctx context.Context, cfg config.Config) (list List, _ error) {
	return list, store.Connected(ctx, cfg, func(ctx context.Context, conn *grpc.ClientConn) error {
		folders := kubeletFolders{logs: cfg.Filesystems.Logs, pods: filepath.Join(cfg.Filesystems.NodeFS, "pods")}
		if s, err := (kubelet.Reader{}).Find(ctx, kubelet.Choice{Endpoints: []string{cfg.Listen.Endpoint.Path()}}); err == nil {
			folders = foldersOf(s)
		}
		// A mount has no age. One that exists both before and after the store is read, and has no
		// owner in it, had none all the time.
		before, err := mountpoints()
		if err != nil {
			return err
		}
		p, err := snapshot.ReadPicture(ctx, conn, store.Devices())
		if errors.Is(err, snapshot.ErrUnsupported) {
			list = List{At: time.Now(), Orphans: []Orphan{}, Unread: true, Problems: []string{err.Error()}}
			list.addVolumes(ctx, conn, folders.pods)
			return nil
		}
		if err != nil {
			return err
		}
		after, err := mountpoints()
		if err != nil {
			return err
		}
		around, problems := Finder{Conn: conn, Runtime: cfg.Runtime}.surroundings(ctx, p, folders)
		around.Mounts = slices.DeleteFunc(before, func(m string) bool { return !slices.Contains(after, m) })
		if around.StateDir, err = stateDir(ctx, conn); err != nil {
			problems = append(problems, fmt.Errorf("mounts are not judged: %w", err))
		}
		list = ListOf(p, withLogSizes(ctx, p.Orphans(around)), problems)
		list.addVolumes(ctx, conn, folders.pods)
		return nil
	})
}

// addVolumes adds the volumes of pods that do not run.
func (l *List) addVolumes(ctx context.Context, conn *grpc.ClientConn, pods string) {
	var err error
	if l.Volumes, err = idleVolumes(ctx, conn, pods); err != nil {
		l.Problems = append(l.Problems, "volumes are not listed: "+err.Error())
	}
}

// WatchPulls returns a channel that is woken when a cache that runs finds a pull that may be broken.
func WatchPulls(c *snapshot.Cache, criNamespace string) chan struct{} {
	found := make(chan struct{}, 1)
	c.Renewed = func(p *inventory.Picture) {
		if p.HasPulls(criNamespace, resumeWait) {
			wait.Wake(found)
		}
	}
	return found
}

// Finder finds the orphans of one containerd.
type Finder struct {
	Conn    grpc.ClientConnInterface
	Runtime config.Runtime
	Cache   *snapshot.Cache
	// Kubelet returns nil while none is known. Then no log folder is judged.
	Kubelet func() *kubelet.Settings
}

// ToDelete returns the orphans that may be deleted, by a picture, or by a new one if that is nil.
func (f Finder) ToDelete(ctx context.Context, p *inventory.Picture) (out []reclaim.Orphan, err error) {
	ctx, cancel := context.WithTimeout(ctx, store.LookTimeout)
	defer cancel()
	if p == nil {
		f.Cache.Forget(ctx)
		if p, err = f.Cache.Picture(ctx, 0, nil); err != nil {
			return nil, err
		}
	}
	var folders kubeletFolders
	if s := f.Kubelet(); s != nil {
		folders = foldersOf(*s)
	}
	around, problems := f.surroundings(ctx, p, folders) // what is not judged stays, and `cleave orphans` says why
	for _, o := range withLogSizes(ctx, p.Orphans(around)) {
		if one, ok := f.deletion(o); ok {
			out = append(out, one)
		}
	}
	return out, errors.Join(slices.DeleteFunc(problems, func(err error) bool { return !errors.Is(err, reclaim.ErrNotJudged) })...)
}

// deletion says how an orphan is deleted. A mount is not, since a process may still use it. Nor is an image, which may
// be the only copy of one for another platform: it goes as one that can't be pulled again.
func (f Finder) deletion(o inventory.Orphan) (_ reclaim.Orphan, ok bool) {
	listed, in := orphanOf(o), snapshot.NewStore(f.Conn, cmp.Or(o.Namespace, f.Runtime.Namespace))
	one := reclaim.Orphan{Name: listed.name(), Proof: o.Proof, Since: o.Since, Bytes: listed.Bytes, Takes: o.Takes.PerFilesystem}
	switch o.Kind {
	case inventory.OrphanPull, inventory.OrphanLease:
		one.OfPull, one.OnRequest = o.Kind == inventory.OrphanPull, o.Kind == inventory.OrphanLease
		one.Object = inventory.Ref{Namespace: o.Namespace, Lease: o.ID}
		one.Delete = func(ctx context.Context) error { return in.DeleteLease(ctx, o.ID) }
	case inventory.OrphanIngest:
		one.Delete = func(ctx context.Context) error { return in.AbortDownload(ctx, o.ID, o.Since) }
	case inventory.OrphanSnapshot:
		snapshotter, key, _ := strings.Cut(o.ID, "/")
		one.Delete = func(ctx context.Context) error { return in.CollectSnapshot(ctx, snapshotter, key) }
	case inventory.OrphanBlob:
		one.OnRequest, one.Delete = true, func(ctx context.Context) error { return in.CollectBlob(ctx, o.ID) }
	case inventory.OrphanFile:
		one.OnRequest, one.Delete = true, func(ctx context.Context) error { return in.CollectFile(ctx, o.ID) }
		return one, blobFile.MatchString(o.ID)
	case inventory.OrphanLogs:
		one.Logs = o.ID
	default:
		return one, false
	}
	return one, true
}

// surroundings examines the files around a store, and containerd's process. What has come since the picture was made is too
// young for an orphan.
func (f Finder) surroundings(ctx context.Context, p *inventory.Picture, folders kubeletFolders) (around inventory.Surroundings, problems []error) {
	around = inventory.Surroundings{CRINamespace: f.Runtime.Namespace, Logs: dated(files(folders.logs, 1)), Pods: names(folders.pods)}
	if around.Pods == nil {
		problems = append(problems, fmt.Errorf("logs are not judged: the kubelet's folder %s can't be read", folders.pods))
	}
	if p.ContentRoot() == "" {
		return around, append(problems, errors.New("pulls and files are not judged: containerd does not say where its content store is"))
	}
	around.Blobs = unrecordedFiles(p)
	if p.HasPulls(f.Runtime.Namespace, 0) {
		var err error
		if around.Containerd, err = f.process(ctx, p.ContentRoot()); err != nil {
			problems = append(problems, fmt.Errorf("%w: %w", reclaim.ErrNotJudged, err))
		}
	}
	return around, problems
}

// unrecordedFiles are the files of the content store that a picture does not have.
func unrecordedFiles(p *inventory.Picture) (out []inventory.Folder) {
	all, deviceOf := files(filepath.Join(p.ContentRoot(), "blobs"), 2), store.Devices()
	for i, b := range all {
		all[i].Name = filepath.Base(filepath.Dir(b.Path)) + ":" + b.Name
	}
	for _, b := range dated(p.Unrecorded(all)) {
		if bytes, ok := snapshot.BlocksOf(b.Path); ok {
			device, err := deviceOf(filepath.Dir(b.Path))
			b.Takes, b.Known = inventory.Figure{Filesystem: device, Bytes: bytes, Inodes: 1}, err == nil
			out = append(out, b)
		}
	}
	return out
}

// withLogSizes measures the log folders among orphans.
func withLogSizes(ctx context.Context, orphans []inventory.Orphan) []inventory.Orphan {
	deviceOf := store.Devices()
	for i, o := range orphans {
		if o.Kind != inventory.OrphanLogs {
			continue
		}
		device, unknown := deviceOf(o.ID)
		if used, err := walk.Measure(ctx, o.ID, walk.Options{EntriesPerSecond: walkSpeed}); err == nil && unknown == nil {
			orphans[i].Takes = inventory.Amount{PerFilesystem: []inventory.Figure{{Filesystem: device, Bytes: used.Bytes, Inodes: used.Inodes}}}
		}
	}
	return orphans
}

// walkSpeed is in entries a second.
const walkSpeed = 100_000

// measured is the usage of a folder; nil if it can't be measured.
func measured(ctx context.Context, path string) *int64 {
	used, err := walk.Measure(ctx, path, walk.Options{EntriesPerSecond: walkSpeed})
	if err != nil {
		return nil
	}
	return &used.Bytes
}

// mountpoints are the mounts that containerd makes for containers and sandboxes.
func mountpoints() (out []string, _ error) {
	err := fsstats.EachMount(func(m fsstats.Mount) {
		if strings.Contains(m.Mountpoint, "/io.containerd.") {
			out = append(out, strings.Clone(m.Mountpoint))
		}
	})
	return out, err
}

// files lists the entries depth folders below dir, as far as they can be read.
// Symlinks are not followed: an entry that is not a folder has nothing below it.
func files(dir string, depth int) (out []inventory.Folder) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil
	}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		if depth > 1 {
			if e.IsDir() {
				out = append(out, files(path, depth-1)...)
			}
			continue
		}
		out = append(out, inventory.Folder{Path: path, Name: e.Name()})
	}
	return out
}

// dated returns the files that still exist, with the time of their last change.
func dated(files []inventory.Folder) (out []inventory.Folder) {
	for _, f := range files {
		if info, err := os.Lstat(f.Path); err == nil {
			f.ModifiedAt = info.ModTime()
			out = append(out, f)
		}
	}
	return out
}

// names returns the entries of a folder; nil if it can't be read.
func names(dir string) map[string]bool {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil
	}
	out := make(map[string]bool, len(entries))
	for _, e := range entries {
		out[e.Name()] = true
	}
	return out
}

// stateDir asks for containerd's state folder, which contains the CRI plugin's
// (containerd, internal/cri/server/status.go: the verbose answer has the plugin's
// configuration).
func stateDir(ctx context.Context, conn grpc.ClientConnInterface) (string, error) {
	answer, err := runtimeapi.NewRuntimeServiceClient(conn).Status(ctx, &runtimeapi.StatusRequest{Verbose: true})
	if err != nil {
		return "", fmt.Errorf("ask containerd for its state folder: %w", err)
	}
	var cri struct {
		StateDir string `json:"stateDir"`
	}
	if err := json.Unmarshal([]byte(answer.GetInfo()["config"]), &cri); err != nil {
		return "", fmt.Errorf("ask containerd for its state folder: read its configuration: %w", err)
	}
	if !filepath.IsAbs(cri.StateDir) {
		return "", errors.New("containerd does not say where its state folder is")
	}
	return filepath.Dir(cri.StateDir), nil
}
