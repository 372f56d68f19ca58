// Package hoststate keeps what the next process can't find out about the host: the disks and volumes
// of pods that are gone, and who has written which files. Any of it may be stale, so package node
// checks it against the host before use.
package hoststate

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/fsstats/writes"
	"github.com/cleave-cri/cleave/internal/lib/statefile"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

const (
	// FileName is the file's name in the state folder.
	FileName  = "host.state"
	version   = 1
	slotBytes = 256 << 10
	// saveGap is the shortest time between two writes of [Store.Run].
	saveGap = 30 * time.Second
	// saveLimit is how long [Store.Save] waits for a disk that may hang.
	saveLimit = 5 * time.Second
)

// Saved is the file's content. Its maps and slices are never changed.
type Saved struct {
	// HostPathDisks are the mountpoints of the disks that are watched for a hostPath.
	HostPathDisks []string             `json:"hostPathDisks,omitempty"`
	Volumes       []Volume             `json:"volumes,omitempty"`
	Writers       map[index.FS]Writers `json:"writers,omitempty"`
}

// Volume is a persistent volume that is a folder of the host.
type Volume struct {
	Name   string         `json:"name,omitempty"`
	Claim  string         `json:"claim,omitempty"`
	Path   string         `json:"path"`
	Device fsstats.Device `json:"device"`
}

// Writers are those of one filesystem.
type Writers struct {
	Device fsstats.Device `json:"device"`
	// Folders has the largest first.
	Folders []writes.SavedFolder `json:"folders"`
	// Pods are those of the containers that have written, by container.
	Pods map[string]Pod `json:"pods,omitempty"`
}

// Pod is a pod that has written, and may be gone.
type Pod struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	UID       string `json:"uid"`
	// Workload is its CronJob or controller, and Series owns its data once it has ended.
	Workload string `json:"workload,omitempty"`
	Series   string `json:"series,omitempty"`
}

// Store has the newest content. It is safe for concurrent use. The zero value has no file.
type Store struct {
	path string
	log  *zap.Logger
	due  chan struct{}
	// writing is held while the file is written.
	writing sync.Mutex

	mu    sync.Mutex
	saved Saved // guarded by mu
}

// Open reads the file, or allocates it. If that fails, it logs why and starts empty.
func Open(stateDir string, log *zap.Logger) *Store {
	s := &Store{path: filepath.Join(stateDir, FileName), log: log, due: make(chan struct{}, 1)}
	f, note, err := statefile.RestoreSlots(s.path, slotBytes, version, &s.saved)
	if err == nil {
		err = f.Close()
	}
	if err != nil {
		note = err.Error()
	}
	if note != "" {
		s.saved = Saved{}
		log.Warn("earlier writers and disks of the host unknown", zap.String("reason", note))
	}
	return s
}

// Saved returns the newest content.
func (s *Store) Saved() Saved {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.saved
}

// SetPlaces sets the disks and volumes, and has a change saved soon. It forgets the writers of
// filesystems that are not mounted.
func (s *Store) SetPlaces(hostPathDisks []string, volumes []Volume, mounts fsstats.MountTable) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(hostPathDisks, s.saved.HostPathDisks) || !slices.Equal(volumes, s.saved.Volumes) {
		s.SaveSoon()
	}
	s.saved = Saved{hostPathDisks, volumes, maps.Clone(s.saved.Writers)}
	maps.DeleteFunc(s.saved.Writers, func(_ index.FS, w Writers) bool {
		return !slices.ContainsFunc(mounts, func(m fsstats.Mount) bool { return m.Device == w.Device })
	})
}

// SetWriters sets the writers of a filesystem. They change with each measurement, so the caller says
// when they are worth a write.
func (s *Store) SetWriters(fs index.FS, w Writers) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := map[index.FS]Writers{}
	maps.Copy(all, s.saved.Writers)
	if all[fs] = w; len(w.Folders) == 0 {
		delete(all, fs)
	}
	s.saved.Writers = all
}

// SaveSoon asks [Store.Run] for a write. It does not block.
func (s *Store) SaveSoon() { wait.Wake(s.due) }

// Run writes the file when asked to, and once more when ctx ends.
func (s *Store) Run(ctx context.Context) {
	logged := false
	save := func() {
		err := s.write()
		if err != nil && !logged {
			s.log.Warn("saving the writers and disks of the host failed", zap.Error(err))
		}
		logged = err != nil
	}
	for wait.On(ctx, s.due) {
		save()
		wait.For(ctx, saveGap, nil)
	}
	save()
}

// Save writes the file now. If that takes too long it fails, and the write goes on in the background.
func (s *Store) Save(ctx context.Context) error {
	return wait.Within(ctx, saveLimit, s.write)
}

// write opens the file anew, because two processes use it during a handover.
func (s *Store) write() error {
	if s.path == "" {
		return nil
	}
	s.writing.Lock()
	defer s.writing.Unlock()
	var old json.RawMessage
	f, _, err := statefile.RestoreSlots(s.path, slotBytes, version, &old)
	if err != nil {
		return err
	}
	value, err := s.Saved().encode(f.MaxBytes())
	if err == nil && !slices.Equal(value, old) {
		err = f.Save(value, version)
	}
	return errors.Join(err, f.Close())
}

// encode leaves out the smaller folders until the rest fits.
func (s Saved) encode(maxBytes int) ([]byte, error) {
	most := 0
	for _, w := range s.Writers {
		most = max(most, len(w.Folders))
	}
	for s.Writers = maps.Clone(s.Writers); ; most /= 2 {
		for fs, w := range s.Writers {
			s.Writers[fs] = w.largest(most)
		}
		if value, err := json.Marshal(s); err != nil || len(value) <= maxBytes || most == 0 {
			return value, err
		}
	}
}

// largest returns at most so many folders, and only their pods.
func (w Writers) largest(most int) Writers {
	out := Writers{Device: w.Device, Folders: w.Folders[:min(len(w.Folders), most)], Pods: map[string]Pod{}}
	for _, folder := range out.Folders {
		for _, writer := range folder.Writers() {
			if pod, ok := w.Pods[writer.Container]; ok {
				out.Pods[writer.Container] = pod
			}
		}
	}
	return out
}
