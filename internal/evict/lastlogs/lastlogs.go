// Package lastlogs keeps the ends of the logs of evicted pods, whose own files are deleted with the
// pod. They are in one file of fixed size, which is allocated when it is created, so that keeping
// logs needs no space: evictions take place on full disks. Its slots are written in turn, over the
// oldest. Logs may contain secrets: only root may read the file.
package lastlogs

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/statefile"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

const (
	// FileName is the file's name in the state folder.
	FileName = "evicted.logs"
	// MaxBytes is how much of the end of a log is kept.
	MaxBytes = 64 << 10
	// slots is how many logs are kept; the file has 8 MiB.
	slots     = 120
	headBytes = 4 << 10
	slotBytes = headBytes + MaxBytes
	// SizeBytes is the file's size.
	SizeBytes = slots * slotBytes

	// A slot's header: mark (8), number (8), length of the log's description (4) and of its text
	// (4), checksum (4) of all of these and of both; then the description, as JSON. The mark's last
	// letter is the version of this format.
	mark       = "cleaveLL"
	fixedBytes = 28
)

var table = crc32.MakeTable(crc32.Castagnoli)

// errNewer says that another version of cleave has written logs in a newer format.
var errNewer = errors.New("a newer cleave has kept logs in this file that this one can't read: use that to see them")

// Log is the end of one log.
type Log struct {
	Namespace, Pod, UID, Container string
	// File is its path below the pods' log directory.
	File string
	// At is when it was read, SizeBytes the size of the whole file.
	At        time.Time
	SizeBytes int64
	// Text is its end.
	Text []byte `json:"-"`
}

// Store stores them. Its methods may be called from several goroutines.
type Store struct {
	mu     sync.Mutex
	file   *os.File // guarded by mu
	number uint64   // of the newest log; guarded by mu
}

// Open opens the file, or creates it. A file of another kind is emptied.
func Open(path string) (_ *Store, err error) {
	f, size, err := statefile.Open(path, false)
	if err != nil {
		return nil, fmt.Errorf("open the logs of evicted pods: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("open the logs of evicted pods %s: %w", path, err), f.Close())
		}
	}()
	if err := f.Chmod(0o600); err != nil { // whatever mode it had
		return nil, err
	}
	if size != SizeBytes {
		if err := f.Truncate(0); err != nil {
			return nil, err
		}
	}
	if err := statefile.Preallocate(f, SizeBytes); err != nil {
		return nil, fmt.Errorf("take %d bytes: %w", SizeBytes, err)
	}
	k := &Store{file: f}
	list, err := scan(f)
	if err != nil && !errors.Is(err, errNewer) {
		return nil, err
	}
	if n := len(list); n > 0 {
		k.number = list[n-1].number
	}
	return k, nil
}

// Keep stores the end of a log, and returns when it would survive a power failure. Of a longer text
// only the end is kept.
func (k *Store) Keep(l Log) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	slot, err := encode(l, k.number+1)
	if err != nil {
		return fmt.Errorf("keep the log of %s/%s: %w", l.Namespace, l.Pod, err)
	}
	if _, err := k.file.WriteAt(slot, int64(k.number%slots)*slotBytes); err != nil {
		return fmt.Errorf("keep the log of %s/%s: %w", l.Namespace, l.Pod, err)
	}
	k.number++
	if err := k.file.Sync(); err != nil {
		return fmt.Errorf("keep the log of %s/%s: %w", l.Namespace, l.Pod, err)
	}
	return nil
}

// Close closes the file.
func (k *Store) Close() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.file.Close()
}

func encode(l Log, number uint64) ([]byte, error) {
	said, err := json.Marshal(l)
	if err != nil {
		return nil, err
	}
	if len(said) > headBytes-fixedBytes {
		return nil, errors.New("its names are too long")
	}
	l.Text = l.Text[max(0, len(l.Text)-MaxBytes):]
	slot := make([]byte, headBytes+len(l.Text))
	copy(slot, mark)
	binary.LittleEndian.PutUint64(slot[8:], number)
	binary.LittleEndian.PutUint32(slot[16:], uint32(len(said)))
	binary.LittleEndian.PutUint32(slot[20:], uint32(len(l.Text)))
	copy(slot[fixedBytes:], said)
	copy(slot[headBytes:], l.Text)
	binary.LittleEndian.PutUint32(slot[24:], sum(slot, len(said), len(l.Text)))
	return slot, nil
}

func sum(slot []byte, said, text int) uint32 {
	s := crc32.Checksum(slot[:24], table)
	s = crc32.Update(s, table, slot[fixedBytes:fixedBytes+said])
	return crc32.Update(s, table, slot[headBytes:headBytes+text])
}

type numbered struct {
	number uint64
	log    Log
}

// scan reads all intact slots, oldest first. With errNewer it returns those that it can read.
func scan(f io.ReaderAt) (out []numbered, newer error) {
	slot := make([]byte, slotBytes)
	for i := range int64(slots) {
		if n, err := f.ReadAt(slot, i*slotBytes); n < slotBytes && errors.Is(err, io.EOF) {
			break
		} else if n < slotBytes {
			return nil, fmt.Errorf("read the logs of evicted pods: %w", err)
		}
		if string(slot[:len(mark)]) != mark {
			if slot[len(mark)-1] > mark[len(mark)-1] && string(slot[:len(mark)-1]) == mark[:len(mark)-1] {
				newer = errNewer
			}
			continue
		}
		said, text := int64(binary.LittleEndian.Uint32(slot[16:])), int64(binary.LittleEndian.Uint32(slot[20:]))
		if said > headBytes-fixedBytes || text > MaxBytes || sum(slot, int(said), int(text)) != binary.LittleEndian.Uint32(slot[24:]) {
			continue // incomplete after a crash
		}
		entry := numbered{number: binary.LittleEndian.Uint64(slot[8:])}
		if json.Unmarshal(slot[fixedBytes:fixedBytes+said], &entry.log) != nil {
			continue
		}
		entry.log.Text = bytes.Clone(slot[headBytes : headBytes+text])
		out = append(out, entry)
	}
	slices.SortFunc(out, func(a, b numbered) int { return cmp.Compare(a.number, b.number) })
	return out, newer
}

// Read reads the logs of a file, oldest first. A Store may write to it meanwhile.
func Read(f io.ReaderAt) (out []Log, _ error) {
	list, err := scan(f)
	for _, n := range list {
		out = append(out, n.log)
	}
	return out, err
}

// Logs are stored logs, oldest first.
type Logs []Shown

// Shown is a log for output.
type Shown struct {
	Log
	// Lines is its text, with invalid UTF-8 replaced.
	Lines string `json:"text"`
}

// ReadFile reads the logs of a file. since leaves out older ones; pod, as "name", "namespace/name"
// or UID, leaves out other pods' logs.
func ReadFile(path string, since time.Time, pod string) (out Logs, _ error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w: no logs are kept; reclaim.keepLogs keeps those of pods that are evicted from then on", err)
	}
	if err != nil {
		return nil, err
	}
	list, err := Read(f)
	for _, l := range list {
		if !l.At.Before(since) && (pod == "" || pod == l.UID || pod == l.Pod || pod == l.Namespace+"/"+l.Pod) {
			out = append(out, Shown{Log: l, Lines: strings.ToValidUTF8(string(l.Text), "\ufffd")})
		}
	}
	return out, errors.Join(err, f.Close())
}

// WriteText prints logs. Each line is written as [termtext.Name] writes it, so that no log can change
// the terminal.
func (logs Logs) WriteText(w io.Writer, _ time.Time) error {
	out := termtext.NewWriter(w)
	if len(logs) == 0 {
		out.Printf("No log is kept for that.\n")
	}
	for i, l := range logs {
		if i > 0 {
			out.Printf("\n")
		}
		out.Printf("%s, container %s of %s/%s (%s), the last %d bytes of %d:\n", l.At.UTC().Format(time.RFC3339), l.Container, l.Namespace, l.Pod, l.UID, len(l.Text), l.SizeBytes)
		for line := range strings.Lines(string(l.Text)) {
			out.Printf("  %s\n", termtext.Name(strings.TrimSuffix(line, "\n")))
		}
	}
	return out.Err()
}
