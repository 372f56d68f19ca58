package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/fsstats/walk"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/proxy/unixsock"
)

// kubeletFiles caches the usage of single files as the kubelet counts them: those
// directly in log folders (ACC-9, ACC-10) and the pods' etc-hosts (ACC-22). They
// are measured together with the part that they belong to.
type kubeletFiles struct {
	measure index.MeasureFunc

	mu      sync.Mutex
	figures map[index.Key]index.Figure // guarded by mu
}

// of returns the figure of a part's files; ok is false if there is none.
func (s *kubeletFiles) of(key index.Key) (f index.Figure, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f, ok = s.figures[key]
	return f, ok
}

// forget drops the figures of parts that are gone.
func (s *kubeletFiles) forget(there func(index.Key) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.figures, func(key index.Key, _ index.Figure) bool { return !there(key) })
}

// Measure is the index's MeasureFunc. The index keeps only the text of an error, so advice is added here.
func (s *kubeletFiles) Measure(ctx context.Context, what index.Subject) (index.Figure, error) {
	f, err := s.measure(ctx, what)
	if err != nil || what.Key.Kind != owners.Pod {
		return f, unixsock.Shortage(err)
	}
	if f.Memory != nil && isContainerLogs(what.Key.Part) {
		f.Memory = &logMemory{Memory: f.Memory, files: s, what: what}
	}
	return f, unixsock.Shortage(s.count(what, f))
}

func isContainerLogs(part string) bool { return strings.HasPrefix(part, owners.ContainerLogs("")) }

// count measures the files of a pod's part, if it has such. Their figure gets the times of f.
func (s *kubeletFiles) count(what index.Subject, f index.Figure) (err error) {
	var names []string
	switch part := what.Key.Part; {
	case part == owners.Rest:
		names = []string{etcHosts}
	case part == owners.Logs || isContainerLogs(part):
		names, err = filesIn(what.Path)
		if errors.Is(err, fs.ErrNotExist) { // it was removed after it was listed
			return nil
		}
		if err != nil {
			return err
		}
	default:
		return nil
	}
	bytes, inodes, err := eachFile(what.Path, names)
	if err != nil {
		return fmt.Errorf("look at the files of %s: %w", what.Path, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.figures[what.Key] = index.Figure{Bytes: bytes, Inodes: inodes, Started: f.Started, Finished: f.Finished, How: f.How}
	return nil
}

// logMemory is the memory of a container's log folder. Each update of the folder also measures its files: evictions
// go by their figure.
type logMemory struct {
	index.Memory
	files *kubeletFiles
	what  index.Subject
}

// Again implements [index.Memory].
func (m *logMemory) Again(ctx context.Context, opt walk.Options, look []string) (walk.Fresh, error) {
	f, err := m.Memory.Again(ctx, opt, look)
	if err != nil {
		return f, err
	}
	return f, m.files.count(m.what, index.Figure{Started: f.Started, Finished: f.Finished, How: index.Updated})
}

// etcHosts is the kubelet's file for a pod, in the pod's folder.
const etcHosts = "etc-hosts"

// filesIn lists the entries of a folder that are not folders.
func filesIn(folder string) (names []string, _ error) {
	entries, err := os.ReadDir(folder)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if !e.IsDir() {
			names = append(names, e.Name())
		}
	}
	return names, nil
}

// eachFile adds up files one by one: a file with two names counts twice (ACC-15),
// a symlink counts itself (ACC-18). A file that was deleted meanwhile is left out,
// where the kubelet drops the whole figure (ACC-11).
func eachFile(folder string, names []string) (bytes, inodes int64, _ error) {
	for _, name := range names {
		info, err := os.Lstat(filepath.Join(folder, name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return 0, 0, err
		}
		st, ok := info.Sys().(*syscall.Stat_t)
		if !ok {
			return 0, 0, fmt.Errorf("stat %s: no blocks in the answer", name)
		}
		bytes += 512 * st.Blocks
		inodes++
	}
	return bytes, inodes, nil
}
