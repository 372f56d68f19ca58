package store

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/walk"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// KubeletFolders are the kubelet's folders of logs and of pods. With the zero value neither is
// judged.
type KubeletFolders struct{ Logs, Pods string }

// FoldersOf returns a kubelet's folders.
func FoldersOf(s kubelet.Settings) KubeletFolders {
	return KubeletFolders{Logs: s.PodLogsDir.Value, Pods: filepath.Join(s.RootDir.Value, "pods")}
}

// ListOrphans reads the store and the folders around it and lists what has no
// owner. Nothing is removed.
func ListOrphans(ctx context.Context, cfg config.Config) (list Orphans, _ error) {
	return list, connected(ctx, cfg, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		folders := KubeletFolders{Logs: cfg.Filesystems.Logs, Pods: filepath.Join(cfg.Filesystems.NodeFS, "pods")}
		if s, err := (kubelet.Reader{}).Find(ctx, kubelet.Choice{Endpoints: []string{cfg.Listen.Endpoint.Path()}}); err == nil {
			folders = FoldersOf(s)
		}
		if list, err = findOrphans(ctx, conn, cfg.Runtime.Namespace, folders); err != nil {
			return err
		}
		for i, o := range list.Orphans {
			if o.Kind == inventory.OrphanLogs {
				list.Orphans[i].Bytes = measured(ctx, o.ID)
			}
		}
		if list.Volumes, err = idleVolumes(ctx, conn, folders.Pods); err != nil {
			list.Problems = append(list.Problems, "volumes are not listed: "+err.Error())
		}
		return nil
	})
}

// OrphansToDelete are the orphans of the kinds that reclaim may delete: downloads, snapshots and
// log folders.
func OrphansToDelete(ctx context.Context, conn grpc.ClientConnInterface, namespace string, folders KubeletFolders) (out []reclaim.Orphan, _ error) {
	reading, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	list, err := findOrphans(reading, conn, namespace, folders)
	for _, o := range list.Orphans {
		if o.Since == nil {
			continue
		}
		one := reclaim.Orphan{Name: o.name(), Proof: o.Proof, Since: *o.Since, Bytes: o.Bytes}
		store := snapshot.NewStore(conn, o.Namespace)
		switch o.Kind {
		case inventory.OrphanIngest:
			one.Delete = func(ctx context.Context) error { return store.AbortDownload(ctx, o.ID, one.Since) }
		case inventory.OrphanSnapshot:
			snapshotter, key, _ := strings.Cut(o.ID, "/")
			one.Delete = func(ctx context.Context) error { return store.CollectSnapshot(ctx, snapshotter, key) }
		case inventory.OrphanLogs:
			one.Logs = o.ID
		default:
			continue
		}
		out = append(out, one)
	}
	return out, err
}

func findOrphans(ctx context.Context, conn grpc.ClientConnInterface, namespace string, folders KubeletFolders) (Orphans, error) {
	// Something that exists both before and after the store is read, and has no
	// owner in it, had none all the time.
	mountsBefore, err := mountpoints()
	if err != nil {
		return Orphans{}, err
	}
	plugins, err := snapshot.NewStore(conn, namespace).ContentRoot(ctx)
	if err != nil {
		return Orphans{}, err
	}
	blobsBefore := files(filepath.Join(plugins, "blobs"), 2)
	around := inventory.Surroundings{CRINamespace: namespace, Logs: dated(files(folders.Logs, 1))}
	p, err := snapshot.ReadPicture(ctx, conn, disks())
	if err != nil {
		return Orphans{}, err
	}
	mountsAfter, err := mountpoints()
	if err != nil {
		return Orphans{}, err
	}
	for _, m := range mountsBefore {
		if slices.Contains(mountsAfter, m) {
			around.Mounts = append(around.Mounts, m)
		}
	}
	for i, b := range blobsBefore {
		blobsBefore[i].Name = filepath.Base(filepath.Dir(b.Path)) + ":" + b.Name
	}
	for _, b := range dated(p.Unrecorded(blobsBefore)) {
		if bytes, ok := snapshot.BlocksOf(b.Path); ok {
			b.Takes, b.Known = inventory.Figure{Bytes: bytes, Inodes: 1}, true
			around.Blobs = append(around.Blobs, b)
		}
	}
	around.Pods = names(folders.Pods)
	var problems []error
	if around.StateDir, err = stateDir(ctx, conn); err != nil {
		problems = append(problems, fmt.Errorf("mounts are not judged: %w", err))
	}
	if around.Pods == nil {
		problems = append(problems, fmt.Errorf("logs are not judged: the kubelet's folder %s can't be read", folders.Pods))
	}
	return orphansOf(p, p.Orphans(around), problems), nil
}

// measured is the usage of a folder; nil if it can't be measured.
func measured(ctx context.Context, path string) *int64 {
	used, err := walk.Measure(ctx, path, walk.Options{EntriesPerSecond: 100_000})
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
