package archive

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"time"
)

// The file is a header, three rings of samples and a ring of events. Each slot of a ring stands
// alone, so a torn write loses one slot. A slot has a checksum (4 bytes) of the rest, a length (4),
// a number (8) and compressed JSON. Its place is its number modulo the size of its ring.
const (
	// FileName is the file's name in the state folder.
	FileName = "history.ring"
	// SizeBytes is its size.
	SizeBytes = 5 << 20
	// Step is the time between the newest samples.
	Step = 10 * time.Second
	// Kept is how far the samples go back.
	Kept = 7 * 24 * time.Hour
	// KeptEvents is how many events the file has: the newest.
	KeptEvents = 1024

	mark      = "cleaveHI" // followed by the version (4)
	version   = 1
	pageBytes = 4096
	headBytes = 16
	// maxValueBytes bounds what a slot is unpacked to.
	maxValueBytes = 256 << 10
)

// ring is a range of slots.
type ring struct {
	offset, slots, slotBytes int64
	// step is the period of a slot of samples. Its number counts such periods since 1970.
	step time.Duration
}

// sampleRings cover an hour, a day and a week.
func sampleRings() [3]ring {
	return [3]ring{
		{1 * pageBytes, 370, pageBytes, Step},
		{371 * pageBytes, 310, pageBytes, 5 * time.Minute},
		{681 * pageBytes, 343, pageBytes, 30 * time.Minute},
	}
}

func eventRing() ring { return ring{offset: 1024 * pageBytes, slots: KeptEvents, slotBytes: 1024} }

func (r ring) place(number int64) int64 { return r.offset + number%r.slots*r.slotBytes }

func (r ring) number(at time.Time) int64 { return max(at.Unix(), 0) / int64(r.step/time.Second) }

func header() []byte { return binary.LittleEndian.AppendUint32([]byte(mark), version) }

// checkHeader returns why a file is no history of this version.
func checkHeader(f io.ReaderAt) error {
	there := make([]byte, len(header()))
	if _, err := f.ReadAt(there, 0); err != nil {
		return fmt.Errorf("read its header: %w", err)
	}
	if string(there[:len(mark)]) != mark {
		return errors.New("it is no history")
	}
	if v := binary.LittleEndian.Uint32(there[len(mark):]); v != version {
		return fmt.Errorf("it has version %d, and this cleave reads version %d", v, version)
	}
	return nil
}

var errTooLarge = errors.New("it is larger than a slot")

// codec reads and writes slots. It reuses the large tables of the compression.
type codec struct {
	packer   *flate.Writer
	unpacker io.Reader
}

func (c *codec) write(f io.WriterAt, r ring, number int64, value any) (err error) {
	b := bytes.NewBuffer(make([]byte, headBytes, r.slotBytes))
	if c.packer == nil {
		if c.packer, err = flate.NewWriter(b, flate.BestSpeed); err != nil {
			return err
		}
	}
	c.packer.Reset(b)
	if err := errors.Join(json.NewEncoder(c.packer).Encode(value), c.packer.Close()); err != nil {
		return err
	}
	slot := b.Bytes()
	if int64(len(slot)) > r.slotBytes {
		return errTooLarge
	}
	binary.LittleEndian.PutUint32(slot[4:], uint32(len(slot)))
	binary.LittleEndian.PutUint64(slot[8:], uint64(number))
	binary.LittleEndian.PutUint32(slot, crc32.ChecksumIEEE(slot[4:]))
	_, err = f.WriteAt(slot[:r.slotBytes], r.place(number)) // a whole page need not be read first
	return err
}

// unseal returns the number and the content of a slot; nil if it is empty or damaged.
func unseal(slot []byte) (number int64, packed []byte) {
	length := int64(binary.LittleEndian.Uint32(slot[4:]))
	if length <= headBytes || length > int64(len(slot)) || crc32.ChecksumIEEE(slot[4:length]) != binary.LittleEndian.Uint32(slot) {
		return 0, nil
	}
	if number = int64(binary.LittleEndian.Uint64(slot[8:])); number < 0 {
		return 0, nil
	}
	return number, slot[headBytes:length]
}

// decode reports whether the content of a slot is such a value.
func (c *codec) decode(packed []byte, into any) bool {
	if r, ok := c.unpacker.(flate.Resetter); !ok || r.Reset(bytes.NewReader(packed), nil) != nil {
		c.unpacker = flate.NewReader(bytes.NewReader(packed))
	}
	return json.NewDecoder(io.LimitReader(c.unpacker, maxValueBytes)).Decode(into) == nil
}

// each visits the intact slots.
func (r ring) each(f io.ReaderAt, visit func(number int64, packed []byte)) error {
	slot := make([]byte, r.slotBytes)
	for i := range r.slots {
		if _, err := f.ReadAt(slot, r.place(i)); err != nil {
			return err
		}
		if number, packed := unseal(slot); packed != nil {
			visit(number, packed)
		}
	}
	return nil
}
