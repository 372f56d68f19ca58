package index

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	// stateVersion is the version of the state file. Other versions are not read: their figures are
	// cheap to measure again.
	stateVersion = 1
	// maxStateBytes is far above what ten thousand parts need.
	maxStateBytes = 64 << 20
)

// state is the state file.
type state struct {
	Version int         `json:"version"`
	SavedAt time.Time   `json:"savedAt"`
	Spaces  []keptSpace `json:"spaces"`
	Parts   []keptPart  `json:"parts"`
}

// keptSpace is the usage of a filesystem, and when it last changed.
type keptSpace struct {
	Space   Space     `json:"space"`
	Changed time.Time `json:"changed"`
}

// keptPart is a figure that survives a restart.
type keptPart struct {
	Key      Key           `json:"key"`
	Path     string        `json:"path"`
	FS       FS            `json:"fs"`
	Figure   Figure        `json:"figure"`
	Interval time.Duration `json:"intervalNanoseconds"`
}

// load reads a state file. A missing file counts as empty. After an error there are no figures to
// start with, and the error says why.
func load(path string) (map[Key]keptPart, map[FS]keptSpace, error) {
	content, err := readBounded(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil, nil
	}
	if err != nil {
		return nil, nil, fmt.Errorf("read the usage index's state, continue without it: %w", err)
	}
	s, err := decode(content)
	if err != nil {
		return nil, nil, fmt.Errorf("read the usage index's state in %s, continue without it: %w", path, err)
	}
	now := time.Now()
	if s.SavedAt.After(now) {
		return nil, nil, fmt.Errorf("read the usage index's state in %s, continue without it: it was saved at %s, and the clock was set back since",
			path, s.SavedAt.UTC().Format("2006-01-02 15:04:05Z"))
	}
	kept := make(map[Key]keptPart, len(s.Parts))
	for _, p := range s.Parts {
		f := &p.Figure
		f.Started, f.Finished, f.Proven = monotonic(f.Started, now), monotonic(f.Finished, now), monotonic(f.Proven, now)
		kept[p.Key] = p
	}
	spaces := make(map[FS]keptSpace, len(s.Spaces))
	for _, space := range s.Spaces {
		space.Changed = monotonic(space.Changed, now)
		spaces[space.Space.FS] = space
	}
	return kept, spaces, nil
}

// monotonic is the same time with this process's monotonic clock, so that its age does not change
// when the clock is set (package time, monotonic clocks).
func monotonic(t, now time.Time) time.Time {
	if t.IsZero() {
		return t
	}
	return now.Add(t.Sub(now))
}

func readBounded(path string) (content []byte, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // only read
	content, err = io.ReadAll(io.LimitReader(f, maxStateBytes+1))
	if err == nil && len(content) > maxStateBytes {
		err = fmt.Errorf("%s has more than %d bytes", path, maxStateBytes)
	}
	return content, err
}

// decode is strict: a file with anything that encode does not write is not trusted.
func decode(content []byte) (state, error) {
	var head struct {
		Version int `json:"version"`
	}
	if err := json.Unmarshal(content, &head); err != nil {
		return state{}, err
	}
	if head.Version != stateVersion {
		return state{}, fmt.Errorf("it has version %d, this program writes %d", head.Version, stateVersion)
	}
	d := json.NewDecoder(bytes.NewReader(content))
	d.DisallowUnknownFields()
	var s state
	if err := d.Decode(&s); err != nil {
		return state{}, err
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return state{}, errors.New("unexpected data after its end")
	}
	for _, p := range s.Parts {
		if f := p.Figure; f.Bytes < 0 || f.Inodes < 0 || f.Started.After(s.SavedAt) || f.Finished.Before(f.Started) || f.How == "" || p.Interval < 0 {
			return state{}, fmt.Errorf("the figure of %s is invalid", p.Key)
		}
	}
	return s, nil
}

// save writes the state file, if one is configured.
func (x *Index) save() error {
	if x.opt.StateFile == "" {
		return nil
	}
	s := state{Version: stateVersion, SavedAt: time.Now()}
	x.mu.Lock()
	for _, p := range x.book.sorted {
		if p.figure != nil && !p.stale && !p.figure.Partial {
			s.Parts = append(s.Parts, keptPart{Key: p.key, Path: p.path, FS: p.fs, Figure: *p.figure, Interval: p.interval})
		}
	}
	// Figures whose owners have not appeared yet may be needed after the next start, if that comes
	// soon.
	for _, p := range x.book.kept {
		if s.SavedAt.Sub(p.Figure.Finished) < x.opt.MaxAge {
			s.Parts = append(s.Parts, p)
		}
	}
	for _, fs := range slices.Sorted(maps.Keys(x.book.spaces)) {
		of := x.book.spaces[fs]
		s.Spaces = append(s.Spaces, keptSpace{Space: of.last, Changed: of.changed})
	}
	x.mu.Unlock()
	slices.SortFunc(s.Parts, func(a, b keptPart) int { return a.Key.compare(b.Key) })
	content, err := json.Marshal(s)
	if err == nil {
		err = replace(x.opt.StateFile, content)
	}
	if err != nil {
		return fmt.Errorf("write the usage index's state: %w", err)
	}
	return nil
}

// keptFor is how long after the first list of owners the figures of a state file wait for theirs.
const keptFor = 5 * time.Minute

// forgetEarlier drops what an earlier process has left: the figures of owners that are gone, and the file that it was
// writing when it was killed.
func (x *Index) forgetEarlier() {
	x.mu.Lock()
	due := !x.book.firstListed.IsZero() && time.Since(x.book.firstListed) >= keptFor
	if due {
		x.book.kept, x.book.keptSpaces, x.book.firstListed = nil, nil, time.Time{}
	}
	x.mu.Unlock()
	if !due {
		return
	}
	dir, name := filepath.Split(x.opt.StateFile)
	entries, _ := os.ReadDir(filepath.Clean(dir)) //nolint:errcheck // saving reports it
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), name+unfinished) {
			_ = os.Remove(dir + e.Name()) //nolint:errcheck // likewise
		}
	}
}

// unfinished follows the state file's name in that of its next version.
const unfinished = ".new-"

// replace writes a file so that after a crash there is either the old one or the new one.
func replace(path string, content []byte) (err error) {
	dir := filepath.Dir(path)
	f, err := os.CreateTemp(dir, filepath.Base(path)+unfinished+"*") // 0600
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.Remove(f.Name()))
		}
	}()
	_, err = f.Write(content)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err = os.Rename(f.Name(), path); err != nil {
		return err
	}
	d, errDir := os.Open(dir)
	if errDir != nil {
		return nil // the new file is there; only a crash right now could undo that
	}
	_ = errors.Join(d.Sync(), d.Close()) //nolint:errcheck // as above
	return nil
}
