package node

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/node/owners"
)

// foldersTimeout is how long listing the pods' folders may take. If it takes longer the filesystem
// hangs, and the last list stays.
const foldersTimeout = 2 * time.Second

// folderLister lists the pods' folders, at most one list at a time. One goroutine uses it.
type folderLister struct {
	last owners.Folders
	// running delivers the result of the list in progress, nil if there is none.
	running chan listed
	since   time.Time
}

type listed struct {
	folders owners.Folders
	err     error
}

// list lists the folders below the kubelet's root and the log folder. With an error it returns the
// last good list.
func (l *folderLister) list(ctx context.Context, kubeletRoot, logRoot string, mounted mounts, usual map[fsstats.Device]bool) (owners.Folders, error) {
	if l.running == nil {
		l.running, l.since = make(chan listed, 1), time.Now()
		results := l.running
		go func() { // ends when the filesystem answers; there is one at most
			folders, err := listFolders(kubeletRoot, logRoot, mounted, usual)
			results <- listed{folders, err}
		}()
	}
	select {
	case r := <-l.running:
		l.running = nil
		if r.err == nil {
			l.last = r.folders
		}
		return l.last, r.err
	case <-time.After(foldersTimeout):
		return l.last, fmt.Errorf("list the folders of pods below %s and %s: %w since %s", kubeletRoot, logRoot,
			fsstats.ErrNoAnswer, l.since.UTC().Format("2006-01-02 15:04:05Z"))
	case <-ctx.Done():
		return l.last, ctx.Err()
	}
}

// listFolders lists the pods' folders. An empty root is skipped. usual are the filesystems of the usual roles.
func listFolders(kubeletRoot, logRoot string, mounted mounts, usual map[fsstats.Device]bool) (owners.Folders, error) {
	f := owners.Folders{KubeletRoot: kubeletRoot, LogRoot: logRoot}
	if kubeletRoot != "" {
		if info, err := os.Lstat(filepath.Join(kubeletRoot, owners.Checkpoints)); err == nil {
			f.HasCheckpoints = info.IsDir()
		}
		pods := filepath.Join(kubeletRoot, "pods")
		uids, err := fsstats.FoldersIn(pods)
		if err != nil {
			return f, err
		}
		for _, uid := range uids {
			p, err := podFolder(filepath.Join(pods, uid), uid, mounted, usual)
			if err != nil {
				return f, err
			}
			f.Pods = append(f.Pods, p)
		}
	}
	if logRoot == "" || logRoot == kubeletRoot {
		return f, nil
	}
	names, err := fsstats.FoldersIn(logRoot)
	if err != nil {
		return f, err
	}
	for _, name := range names {
		l := owners.LogFolder{Path: filepath.Join(logRoot, name)}
		_, _, l.UID, _ = owners.ParseLogFolder(name)
		if l.UID != "" {
			if l.Containers, err = fsstats.FoldersIn(l.Path); err != nil {
				return f, err
			}
		}
		f.Logs = append(f.Logs, l)
	}
	return f, nil
}

// volumesFolder is where a pod's volumes are, by plugin and name; subpathsFolder, where parts of them are mounted.
const volumesFolder, subpathsFolder = "volumes", "volume-subpaths"

func podFolder(path, uid string, mounted mounts, usual map[fsstats.Device]bool) (owners.PodFolder, error) {
	p := owners.PodFolder{UID: uid, Path: path}
	plugins, err := fsstats.FoldersIn(filepath.Join(path, volumesFolder))
	if err != nil {
		return p, err
	}
	for _, plugin := range plugins {
		folder := filepath.Join(path, volumesFolder, plugin)
		names, err := fsstats.FoldersIn(folder)
		if err != nil {
			return p, err
		}
		for _, name := range names {
			v := owners.VolumeFolder{Plugin: plugin, Name: name, Path: filepath.Join(folder, name)}
			m, ok := mounted.ofVolume(v.Path)
			if v.Mounted = ok; ok && onDisk(m) && (m.Root != "/" || usual[m.Device]) { // or else it has a filesystem to itself
				v.Source = mounted.host.PathOf(m.Spot())
			}
			p.Volumes = append(p.Volumes, v)
		}
	}
	return p, nil
}

// devicesOf are the filesystems of a layout.
func devicesOf(l fsstats.Layout) map[fsstats.Device]bool {
	out := map[fsstats.Device]bool{}
	for _, p := range l.Places {
		out[p.Filesystem.Device] = true
	}
	return out
}

// pathOf is the resolved path of a role's folder, empty if it is missing.
func pathOf(l fsstats.Layout, role fsstats.Role) string {
	if place, ok := l.Get(role); ok && !place.Missing {
		return place.Path
	}
	return ""
}
