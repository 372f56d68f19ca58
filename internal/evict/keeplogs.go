package evict

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/evict/lastlogs"
	"github.com/cleave-cri/cleave/snapshot/split/rootdir"
)

const (
	// keepLogsTimeout is how long an eviction waits for the ends of logs to be read.
	keepLogsTimeout = 2 * time.Second
	// mostKept is the largest number of containers per pod whose logs are kept.
	mostKept = 16
)

// currentLog is the file that a container's output goes to, named by the number of its restarts
// (kubelet, pkg/kubelet/kuberuntime: buildContainerLogsPath).
var currentLog = regexp.MustCompile(`^([0-9]{1,9})\.log$`)

// KeptLogs keeps the ends of the logs of evicted pods, where that is configured.
type KeptLogs struct {
	on       bool
	stateDir string
	logDir   func() string
	log      *zap.Logger
	// reading is set while the logs of a pod are read.
	reading atomic.Bool

	mu    sync.Mutex
	store *lastlogs.Store // guarded by mu; nil until it is opened
}

// keep keeps the ends of the logs of a pod that is about to be evicted. It delays an eviction
// by some seconds at most, and prevents none.
func (k *KeptLogs) keep(ctx context.Context, e engine.Eviction) {
	if !k.on {
		return
	}
	if !k.reading.CompareAndSwap(false, true) {
		k.log.Warn("logs of an evicted pod not kept: reading another pod's logs still hangs", zap.String("pod", e.Namespace+"/"+e.Name))
		return
	}
	ended := make(chan error, 1)
	go func() { // ends when the filesystem of the logs answers; there is one at most
		defer k.reading.Store(false)
		ended <- k.readAndKeep(e)
	}()
	var err error
	select {
	case err = <-ended:
	case <-time.After(keepLogsTimeout):
		err = fmt.Errorf("they can't be read within %s", keepLogsTimeout)
	case <-ctx.Done():
	}
	if err != nil {
		k.log.Warn("not all logs of an evicted pod kept", zap.String("pod", e.Namespace+"/"+e.Name), zap.Error(err))
	}
}

// Open opens the file of the logs, unless it is open. It returns nil where none are kept.
func (k *KeptLogs) Open() (_ *lastlogs.Store, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.store == nil && k.on {
		k.store, err = lastlogs.Open(filepath.Join(k.stateDir, lastlogs.FileName))
	}
	return k.store, err
}

// Close closes the file, if it is open.
func (k *KeptLogs) Close() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.store == nil {
		return nil
	}
	return k.store.Close()
}

func (k *KeptLogs) readAndKeep(e engine.Eviction) (err error) {
	kept, err := k.Open()
	if err != nil {
		return err
	}
	logs, err := readEnds(k.logDir(), e)
	for _, l := range logs {
		err = errors.Join(err, kept.Keep(l))
	}
	return err
}

// readEnds reads the end of the newest log of each container of a pod. It follows no symlinks,
// since a log may be one that leads elsewhere.
func readEnds(dir string, e engine.Eviction) (out []lastlogs.Log, err error) {
	root, err := rootdir.Open(dir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, root.Close()) }()
	folder := strings.Join([]string{e.Namespace, e.Name, e.UID}, "_")
	containers, err := root.Names(folder)
	if err != nil {
		return nil, err
	}
	for _, name := range containers[:min(len(containers), mostKept)] {
		place, statErr := root.Stat(filepath.Join(folder, name))
		if statErr != nil || !place.IsDir() {
			continue
		}
		files, listErr := root.Names(filepath.Join(folder, name))
		err = errors.Join(err, listErr)
		newest := newestLog(files)
		if newest == "" {
			continue
		}
		path := filepath.Join(folder, name, newest)
		text, size, readErr := root.ReadEnd(path, lastlogs.MaxBytes)
		if readErr != nil {
			err = errors.Join(err, readErr)
			continue
		}
		out = append(out, lastlogs.Log{Namespace: e.Namespace, Pod: e.Name, UID: e.UID, Container: name, File: path, At: time.Now(), SizeBytes: size, Text: text})
	}
	return out, err
}

func newestLog(files []string) (newest string) {
	most := -1
	for _, name := range files {
		m := currentLog.FindStringSubmatch(name)
		if m == nil {
			continue
		}
		if n, err := strconv.Atoi(m[1]); err == nil && n > most {
			newest, most = name, n
		}
	}
	return newest
}
