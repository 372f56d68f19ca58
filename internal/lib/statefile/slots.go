package statefile

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
)

const (
	// headBytes is the size of a slot's header: mark (8), version (4), length (4), number (8),
	// checksum of all that and of the value (4).
	headBytes = 28
	mark      = "cleaveSL"
)

var (
	// ErrDamaged says that the file has content but no intact slot.
	ErrDamaged = errors.New("both slots are damaged")
	// ErrTooLarge says that a value does not fit in a slot.
	ErrTooLarge = errors.New("larger than a slot")
)

var table = crc32.MakeTable(crc32.Castagnoli)

// Slots keeps a small value in a file with two slots. A value is written to the older one and synced; a
// crash at any moment leaves the other one intact, and an incomplete value is not read. It is not safe
// for concurrent use.
type Slots struct {
	file      *os.File
	slotBytes int64
	number    uint64 // the newest value's number
	newest    int    // its slot
}

// OpenSlots opens a file, or creates one with room for two values of slotBytes bytes, headers included.
// A file of another size is replaced, and its content is lost.
func OpenSlots(path string, slotBytes int64) (_ *Slots, err error) {
	f, size, err := Open(path, false)
	if err != nil {
		return nil, fmt.Errorf("open state: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.Close())
		}
	}()
	if size != 2*slotBytes {
		if err := f.Truncate(0); err != nil {
			return nil, fmt.Errorf("create state %s: %w", path, err)
		}
	}
	// Even if the size is right: a crash may have come before the allocation, and a repetition
	// costs nothing.
	if err := Preallocate(f, 2*slotBytes); err != nil {
		return nil, fmt.Errorf("create state %s: %w", path, err)
	}
	if err := SyncDir(filepath.Dir(path)); err != nil {
		return nil, fmt.Errorf("create state %s: %w", path, err)
	}
	return &Slots{file: f, slotBytes: slotBytes, newest: 1}, nil
}

// RestoreSlots opens a file as OpenSlots does and decodes its value, which is JSON, into a value that
// supports all versions up to newest. An unreadable value is not an error: note says what is lost
// then, and into may have been changed.
func RestoreSlots(path string, slotBytes int64, newest uint32, into any) (_ *Slots, note string, err error) {
	f, err := OpenSlots(path, slotBytes)
	if err != nil {
		return nil, "", err
	}
	value, ver, err := f.Load()
	switch {
	case errors.Is(err, ErrDamaged):
		return f, err.Error(), nil
	case err != nil:
		return nil, "", errors.Join(err, f.Close())
	case value == nil:
		return f, "", nil
	case ver > newest:
		return f, fmt.Sprintf("the file has version %d, but this cleave only supports versions up to %d", ver, newest), nil
	}
	if err := json.Unmarshal(value, into); err != nil {
		return f, err.Error(), nil
	}
	return f, "", nil
}

// ReadSlots returns the newest intact value of an open file that another process may be writing to, and
// its version; nil if there never was one.
func ReadSlots(f *os.File, slotBytes int64) (value []byte, version uint32, err error) {
	return (&Slots{file: f, slotBytes: slotBytes, newest: 1}).Load()
}

// Load returns the newest intact value and its version, nil if there never was one.
func (s *Slots) Load() (value []byte, version uint32, err error) {
	empty := true
	for slot := range 2 {
		v, number, ver, blank, err := s.read(slot)
		if err != nil {
			return nil, 0, err
		}
		empty = empty && blank
		if v != nil && (value == nil || number > s.number) {
			value, version = v, ver
			s.number, s.newest = number, slot
		}
	}
	if value == nil && !empty {
		return nil, 0, fmt.Errorf("read state %s: %w", s.file.Name(), ErrDamaged)
	}
	return value, version, nil
}

// read reads one slot. A nil value means that it is not intact, blank that nothing was ever written
// there.
func (s *Slots) read(slot int) (value []byte, number uint64, version uint32, blank bool, err error) {
	head := make([]byte, headBytes)
	if _, err := s.file.ReadAt(head, int64(slot)*s.slotBytes); err != nil {
		return nil, 0, 0, false, fmt.Errorf("read state %s: %w", s.file.Name(), err)
	}
	if [headBytes]byte(head) == [headBytes]byte{} {
		return nil, 0, 0, true, nil
	}
	length := int64(binary.LittleEndian.Uint32(head[12:]))
	if string(head[:8]) != mark || length > s.slotBytes-headBytes {
		return nil, 0, 0, false, nil
	}
	value = make([]byte, length)
	if _, err := s.file.ReadAt(value, int64(slot)*s.slotBytes+headBytes); err != nil {
		return nil, 0, 0, false, fmt.Errorf("read state %s: %w", s.file.Name(), err)
	}
	if sum(head, value) != binary.LittleEndian.Uint32(head[24:]) {
		return nil, 0, 0, false, nil
	}
	return value, binary.LittleEndian.Uint64(head[16:]), binary.LittleEndian.Uint32(head[8:]), false, nil
}

func sum(head, value []byte) uint32 {
	return crc32.Update(crc32.Checksum(head[:24], table), table, value)
}

// Save replaces the value. Once it returns nil, the value survives a power failure. Load must have
// been called before.
func (s *Slots) Save(value []byte, version uint32) error {
	if int64(len(value)) > s.slotBytes-headBytes {
		return fmt.Errorf("write state %s: %d bytes: %w", s.file.Name(), len(value), ErrTooLarge)
	}
	slot := 1 - s.newest
	all := make([]byte, headBytes, headBytes+len(value))
	copy(all, mark)
	binary.LittleEndian.PutUint32(all[8:], version)
	binary.LittleEndian.PutUint32(all[12:], uint32(len(value)))
	binary.LittleEndian.PutUint64(all[16:], s.number+1)
	binary.LittleEndian.PutUint32(all[24:], sum(all, value))
	if _, err := s.file.WriteAt(append(all, value...), int64(slot)*s.slotBytes); err != nil {
		return fmt.Errorf("write state %s: %w", s.file.Name(), err)
	}
	if err := s.file.Sync(); err != nil {
		return fmt.Errorf("write state %s: %w", s.file.Name(), err)
	}
	s.number, s.newest = s.number+1, slot
	return nil
}

// MaxBytes is the largest value that fits.
func (s *Slots) MaxBytes() int { return int(s.slotBytes - headBytes) }

// Close closes the file.
func (s *Slots) Close() error { return s.file.Close() }
