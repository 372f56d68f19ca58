package transaction

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/internal/lib/statefile"
)

const (
	journalName  = "journal.json"
	progressName = "progress"
	lockName     = "lock"
	// beside is the ending for the name of a file that is placed beside another. No program that
	// reads a folder of settings uses a hidden file with such an ending.
	beside = ".cleave-swap"
	// maxFileBytes is the largest file that is read; real ones have some kB.
	maxFileBytes = 8 << 20
)

// store does the file operations.
type store struct {
	place    Place
	lock     *os.File
	progress *os.File
}

func openStore(p Place) (*store, error) {
	if err := os.MkdirAll(p.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the journal's folder: %w", err)
	}
	lock, err := os.OpenFile(filepath.Join(p.Dir, lockName), os.O_RDWR|os.O_CREATE|syscall.O_CLOEXEC, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open the journal's lock: %w", err)
	}
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		if errors.Is(err, syscall.EWOULDBLOCK) {
			err = ErrBusy
		}
		return nil, errors.Join(err, lock.Close())
	}
	return &store{place: p, lock: lock}, nil
}

func (s *store) close() error {
	var err error
	if s.progress != nil {
		err = s.progress.Close()
	}
	// Closing it would not be enough: a child that is just being started also has it open.
	return errors.Join(err, syscall.Flock(int(s.lock.Fd()), syscall.LOCK_UN), s.lock.Close())
}

// at converts the path of an edit to one on this machine. A symlink is followed, so that the file
// that it leads to is changed.
func (s *store) at(path string) (string, error) {
	full := filepath.Join(s.place.Root, path)
	real, err := filepath.EvalSymlinks(full)
	if errors.Is(err, fs.ErrNotExist) {
		if _, err := os.Lstat(full); err == nil {
			return "", fmt.Errorf("%s is a symlink without a target", path)
		}
		return full, nil
	}
	return real, err
}

func swapName(full string) string {
	return filepath.Join(filepath.Dir(full), "."+filepath.Base(full)+beside)
}

// read returns a regular file; nil if there is none.
func (s *store) read(path string) (*[]byte, error) {
	full, err := s.at(path)
	if err != nil {
		return nil, err
	}
	return readFile(full)
}

// Read returns a file in the view of an edit; nil if there is none. Only the place's Root is used.
func Read(p Place, path string) (*[]byte, error) {
	s := store{place: p}
	return s.read(path)
}

func readFile(full string) (*[]byte, error) {
	f, err := os.OpenFile(full, os.O_RDONLY|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // only read
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", full)
	}
	data, err := io.ReadAll(io.LimitReader(f, maxFileBytes+1))
	if err != nil {
		return nil, err
	}
	if len(data) > maxFileBytes {
		return nil, fmt.Errorf("%s has more than %d bytes", full, maxFileBytes)
	}
	return &data, nil
}

// missing lists the missing folders on the way to one, outer first, except the known ones.
func (s *store) missing(dir string, known []string) []string {
	var out []string
	for ; dir != "/" && dir != "."; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(s.place.Root, dir)); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		if !slices.Contains(known, dir) {
			out = append(out, dir)
		}
	}
	slices.Reverse(out)
	return out
}

func (s *store) mkdir(dir string) error {
	full := filepath.Join(s.place.Root, dir)
	err := os.Mkdir(full, 0o755)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err == nil {
		err = os.Chmod(full, 0o755) // whatever the umask
	}
	return err
}

// rmdirs removes empty folders, inner ones first. A folder that has been used since stays.
func (s *store) rmdirs(dirs []string) {
	for _, dir := range slices.Backward(dirs) {
		// Not os.Remove: by now it may be another user's link or file.
		_ = syscall.Rmdir(filepath.Join(s.place.Root, dir)) //nolint:errcheck // it is not empty, or gone
	}
}

// stage writes the new file beside the old one, synced to disk, with the old one's owner, mode and
// attributes.
func (s *store) stage(e Edit) (err error) {
	full, err := s.at(e.Path)
	if err != nil {
		return err
	}
	name := swapName(full)
	if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL|syscall.O_CLOEXEC, 0o600)
	if err != nil {
		return fmt.Errorf("write the new content of %s: %w", e.Path, err)
	}
	defer func() {
		if err = errors.Join(err, f.Close()); err != nil {
			err = fmt.Errorf("write the new content of %s: %w", e.Path, errors.Join(err, os.Remove(name)))
		}
	}()
	if _, err := f.Write(*e.After); err != nil {
		return err
	}
	if e.Before == nil {
		err = f.Chmod(fs.FileMode(e.Mode))
	} else {
		err = likeOld(f, full)
	}
	if err != nil {
		return err
	}
	return f.Sync()
}

// likeOld gives a file the owner, mode and extended attributes of another.
func likeOld(f *os.File, old string) error {
	info, err := os.Stat(old)
	if err != nil {
		return err
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return fmt.Errorf("read the owner of %s: stat returned none", old)
	}
	if err := f.Chown(int(st.Uid), int(st.Gid)); err != nil {
		return err
	}
	if err := f.Chmod(info.Mode().Perm()); err != nil {
		return err
	}
	list := make([]byte, 64<<10) // the kernel's limit (xattr(7))
	n, err := unix.Listxattr(old, list)
	if errors.Is(err, unix.ENOTSUP) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the attributes of %s: %w", old, err)
	}
	value := make([]byte, 64<<10)
	for name := range strings.SplitSeq(strings.TrimRight(string(list[:n]), "\x00"), "\x00") {
		if name == "" {
			continue
		}
		size, err := unix.Getxattr(old, name, value)
		if err != nil {
			return fmt.Errorf("read the attribute %s of %s: %w", name, old, err)
		}
		if err := unix.Fsetxattr(int(f.Fd()), name, value[:size], 0); err != nil {
			return fmt.Errorf("set attribute %s of %s: %w", name, old, err)
		}
	}
	return nil
}

// apply puts an edit into effect by exchanging the file with the one beside it. The old file is
// then beside the new one, and [Edit.Reversed] restores that very file. It does nothing if that was
// done already, and returns ErrChanged if the file is neither the old nor the new one.
func (s *store) apply(e Edit) error {
	full, err := s.at(e.Path)
	if err != nil {
		return err
	}
	now, err := readFile(full)
	if err != nil {
		return err
	}
	switch {
	case same(now, e.After):
		return nil
	case !same(now, e.Before):
		return fmt.Errorf("%s: %w: it stays unchanged", e.Path, ErrChanged)
	}
	swap := swapName(full)
	if e.After != nil {
		there, err := readFile(swap)
		switch {
		case err != nil:
			return err
		case there == nil:
			// It was interrupted at its very end, when the file beside it had been removed.
			if err := s.stage(e); err != nil {
				return err
			}
		case !same(there, e.After):
			return fmt.Errorf("%s: its new content is missing in %s; the journal in %s has a copy", e.Path, swap, s.place.Dir)
		}
	}
	switch {
	case e.After == nil:
		err = rename(full, swap, unix.RENAME_NOREPLACE)
	case e.Before == nil:
		err = rename(swap, full, unix.RENAME_NOREPLACE)
	default:
		err = rename(swap, full, unix.RENAME_EXCHANGE)
	}
	if err != nil {
		return fmt.Errorf("change %s: %w", e.Path, err)
	}
	return nil
}

// rename is synced to disk when it returns.
func rename(from, to string, flags uint) error {
	if err := unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, flags); err != nil {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
	}
	return statefile.SyncDir(filepath.Dir(to))
}

// unstage removes the file beside another, but only if this edit put it there. It may be the
// beginning of the new file, if the power failed while it was written.
func (s *store) unstage(e Edit) error {
	full, err := s.at(e.Path)
	if err != nil {
		return err
	}
	swap := swapName(full)
	there, err := readFile(swap)
	if err != nil || there == nil {
		return err
	}
	begun := e.After != nil && bytes.HasPrefix(*e.After, *there)
	if !same(there, e.Before) && !begun {
		return fmt.Errorf("%s was not created by cleave, or was edited: check and remove it", swap)
	}
	if err := os.Remove(swap); err != nil {
		return err
	}
	return statefile.SyncDir(filepath.Dir(swap))
}

// writeJournal writes the planned steps, and a progress file of full size.
func (s *store) writeJournal(r Record, states []state) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	progress := make([]byte, len(states))
	for i, st := range states {
		progress[i] = byte(st)
	}
	// The journal is written last: without it there is no transaction.
	for _, f := range []struct {
		name string
		text []byte
	}{{progressName, progress}, {journalName, text}} {
		if err := s.write(f.name, f.text); err != nil {
			return fmt.Errorf("write the journal in %s: %w", s.place.Dir, err)
		}
	}
	return s.openProgress()
}

func (s *store) openProgress() (err error) {
	s.progress, err = os.OpenFile(filepath.Join(s.place.Dir, progressName), os.O_RDWR|syscall.O_CLOEXEC, 0)
	return err
}

// write replaces a file in the journal's folder.
func (s *store) write(name string, text []byte) (err error) {
	path := filepath.Join(s.place.Dir, name)
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC|syscall.O_CLOEXEC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(path+".new", path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(path+".new"))
	}
	return statefile.SyncDir(s.place.Dir)
}

func (s *store) mark(i int, st state) error {
	if _, err := s.progress.WriteAt([]byte{byte(st)}, int64(i)); err != nil {
		return fmt.Errorf("write the progress: %w", err)
	}
	if err := s.progress.Sync(); err != nil {
		return fmt.Errorf("write the progress: %w", err)
	}
	return nil
}

// Unfinished is the kind of an interrupted transaction, or empty; ErrBusy if one is running.
func Unfinished(p Place) (kind string, err error) {
	s := store{place: p}
	if kind, err = s.unfinished(); err != nil || kind == "" {
		return "", err
	}
	// Only now, because a process that begins a transaction has to get the lock at once.
	lock, err := os.Open(filepath.Join(p.Dir, lockName))
	if errors.Is(err, fs.ErrNotExist) {
		return kind, nil
	}
	if err != nil {
		return "", fmt.Errorf("open the journal's lock: %w", err)
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	err = syscall.Flock(int(lock.Fd()), syscall.LOCK_SH|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return "", ErrBusy
	}
	if err != nil {
		return "", err
	}
	// It may have been finished meanwhile.
	kind, err = s.unfinished()
	return kind, errors.Join(err, syscall.Flock(int(lock.Fd()), syscall.LOCK_UN))
}

// unfinished is the kind of an interrupted transaction, or empty.
func (s *store) unfinished() (string, error) {
	r, err := readRecord(filepath.Join(s.place.Dir, journalName))
	if err != nil || r == nil {
		return "", err
	}
	return r.Kind, nil
}

func (s *store) readJournal() (*Record, []state, error) {
	r, err := readRecord(filepath.Join(s.place.Dir, journalName))
	if err != nil || r == nil {
		return nil, nil, err
	}
	progress, err := readFile(filepath.Join(s.place.Dir, progressName))
	if err != nil {
		return nil, nil, err
	}
	if progress == nil || len(*progress) != len(r.Steps) {
		return nil, nil, fmt.Errorf("read the journal in %s: its progress file belongs to another journal", s.place.Dir)
	}
	var states []state
	for _, b := range *progress {
		if !strings.ContainsRune(".>+<-", rune(b)) {
			return nil, nil, fmt.Errorf("read the journal in %s: its progress file has the unknown state %q", s.place.Dir, b)
		}
		states = append(states, state(b))
	}
	return r, states, nil
}

// ReadRecord reads the record of a finished transaction; nil if there is none.
func ReadRecord(p Place, name string) (*Record, error) {
	r, err := readRecord(filepath.Join(p.Dir, name))
	if err != nil || r == nil {
		return nil, err
	}
	completed, err := r.completed()
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", filepath.Join(p.Dir, name), err)
	}
	return &completed, nil
}

func readRecord(path string) (*Record, error) {
	text, err := readFile(path)
	if err != nil || text == nil {
		return nil, err
	}
	var r Record
	if err := json.Unmarshal(*text, &r); err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	if r.Version != version {
		return nil, fmt.Errorf("read %s: it has format %d, but this version of cleave reads %d: use the version that wrote it", path, r.Version, version)
	}
	return &r, nil
}

// keepJournal turns the journal into the record of a finished transaction.
func (s *store) keepJournal(name string) error {
	if err := os.Rename(filepath.Join(s.place.Dir, journalName), filepath.Join(s.place.Dir, name)); err != nil {
		return fmt.Errorf("keep the journal: %w", err)
	}
	return statefile.SyncDir(s.place.Dir)
}

// dropJournal removes the journal. That completes the transaction.
func (s *store) dropJournal() error {
	var errs []error
	for _, name := range []string{journalName, progressName} {
		if err := os.Remove(filepath.Join(s.place.Dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(append(errs, statefile.SyncDir(s.place.Dir))...)
}

// forget removes the record of a finished transaction, or leaves it only some of its steps.
func (s *store) forget(name string, kept []Step) error {
	if len(kept) > 0 {
		r, err := ReadRecord(s.place, name)
		if err != nil || r == nil {
			return err
		}
		r.Steps, r.Note = kept, nil
		r.Made = slices.DeleteFunc(r.Made, func(dir string) bool { return len(s.missing(dir, nil)) > 0 })
		text, err := json.Marshal(r)
		if err != nil {
			return err
		}
		return s.write(name, text)
	}
	if err := os.Remove(filepath.Join(s.place.Dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the record: %w", err)
	}
	return statefile.SyncDir(s.place.Dir)
}
