// Package flight keeps the last decisions in one file of fixed size, as records of engine/record: a
// flight recorder.
//
// The space is allocated when the file is created, so that recording needs none:
// it matters most when the disk is full. Records are compressed and written one
// after the other, and at the end of the file from its beginning again, over the
// oldest. Each has a number and a checksum. A crash loses at most the records
// that were being written, and those that they were replacing.
//
// A record of a pass that deleted or evicted something is synced (fdatasync(2))
// once written, others within ten seconds or with the next one. A recorder that
// can't keep up or can't write counts that and blocks no caller.
package flight

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/flate"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/lib/statefile"
)

const (
	// FileName is the file's name in the state folder.
	FileName = "flight.rec"
	// SizeBytes is a good size for the file: some hundred decisions of a large
	// node, some ten thousand of a small one.
	SizeBytes = 16 << 20

	fileMark    = "cleaveFR"
	version     = 1
	headerBytes = 4096 // the file's header: mark, version (4), zeroes

	// A record's header: mark (8), number (8), length (4), checksum (4) of all
	// that and of the content. Compressed JSON may contain the mark, but not with
	// a valid checksum.
	recordMark  = "\xffcleave\xfe"
	recordBytes = 24
	// align is the alignment of records.
	align = 64

	// queued is how many records may wait to be written. They refer to the input of their
	// decisions, so there are few.
	queued = 16
	// syncEvery is how long a record may stay unsynced.
	syncEvery = 10 * time.Second
)

// ErrTooLarge says that a record takes more than a quarter of the file.
var ErrTooLarge = errors.New("larger than a quarter of the file")

var table = crc32.MakeTable(crc32.Castagnoli)

// Counters count what a recorder has done since it was opened.
type Counters struct {
	// Written records; records Dropped because too many were waiting; Failed writes, and the last
	// error.
	Written, Dropped, Failed uint64
	Error                    string `json:",omitempty"`
}

// Recorder writes records. Append may be called from several goroutines.
type Recorder struct {
	file *os.File
	size int64
	note string

	queue chan entry
	mu    sync.RWMutex
	ended bool // guarded by mu; queue is closed
	done  chan struct{}

	written, dropped, failed atomic.Uint64
	problem                  atomic.Pointer[string]
}

type entry struct {
	record record.Record
	acted  bool
}

// Open opens a recorder's file, or creates one of sizeBytes bytes. The records in
// a file of that size stay; Note says if the file was something else. Close stops
// the writer. The error wraps [statefile.ErrLocked] while another process records.
func Open(path string, sizeBytes int64) (_ *Recorder, err error) {
	f, size, err := statefile.Open(path, true)
	if err != nil {
		return nil, fmt.Errorf("open the flight recorder: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("open the flight recorder %s: %w", path, err), f.Close())
		}
	}()
	r := &Recorder{file: f, size: sizeBytes, queue: make(chan entry, queued), done: make(chan struct{})}
	header := append([]byte(fileMark), version, 0, 0, 0)
	there := make([]byte, len(header))
	_, readErr := f.ReadAt(there, 0)
	if size != sizeBytes || readErr != nil || !bytes.Equal(there, header) {
		if size > 0 {
			r.note = "the flight recorder's file had another size or format, and begins anew"
			if v := binary.LittleEndian.Uint32(there[len(fileMark):]); string(there[:len(fileMark)]) == fileMark && v > version {
				r.note = fmt.Sprintf("the flight recorder's file had version %d, this cleave knows none above %d, and it begins anew", v, version)
			}
		}
		if err := f.Truncate(0); err != nil {
			return nil, err
		}
	}
	if err := statefile.Preallocate(f, sizeBytes); err != nil {
		return nil, fmt.Errorf("take %d bytes: %w", sizeBytes, err)
	}
	if _, err := f.WriteAt(header, 0); err != nil {
		return nil, err
	}
	frames, err := scan(f, sizeBytes)
	if err != nil {
		return nil, err
	}
	at, number := int64(headerBytes), uint64(0)
	if n := len(frames); n > 0 {
		at, number = frames[n-1].end(), frames[n-1].number
	}
	go r.write(at, number)
	return r, nil
}

// Note says that the file's previous content is lost; empty if it is not.
func (r *Recorder) Note() string { return r.note }

// Append queues a record and returns at once; what it refers to must not be
// changed afterwards. acted says that something was deleted or evicted.
func (r *Recorder) Append(rec record.Record, acted bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.ended {
		r.dropped.Add(1)
		return
	}
	select {
	case r.queue <- entry{rec, acted}:
	default:
		r.dropped.Add(1)
	}
}

// Counters returns the counts so far.
func (r *Recorder) Counters() Counters {
	c := Counters{Written: r.written.Load(), Dropped: r.dropped.Load(), Failed: r.failed.Load()}
	if p := r.problem.Load(); p != nil {
		c.Error = *p
	}
	return c
}

// Close writes the queued records, syncs and closes the file. If that takes
// longer than ctx, the disk hangs and the writer is abandoned.
func (r *Recorder) Close(ctx context.Context) error {
	r.mu.Lock()
	if !r.ended {
		r.ended = true
		close(r.queue)
	}
	r.mu.Unlock()
	select {
	case <-r.done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("close the flight recorder: %w", ctx.Err())
	}
}

func (r *Recorder) write(at int64, number uint64) {
	defer close(r.done)
	defer func() { r.fail(r.file.Close()) }()
	var unsynced bool
	timer := time.NewTimer(syncEvery)
	defer timer.Stop()
	sync := func() {
		if unsynced {
			r.fail(r.file.Sync())
		}
		unsynced = false
	}
	defer sync()
	for {
		select {
		case e, ok := <-r.queue:
			if !ok {
				return
			}
			frame, err := encode(e.record, number+1)
			if err == nil && int64(len(frame)) > (r.size-headerBytes)/4 {
				err = fmt.Errorf("write record of %d bytes: %w", len(frame), ErrTooLarge)
			}
			if err == nil {
				if at+int64(len(frame)) > r.size {
					at = headerBytes
				}
				_, err = r.file.WriteAt(frame, at)
			}
			if err != nil {
				r.failed.Add(1)
				r.fail(err)
				continue
			}
			number++
			at += int64(len(frame))
			unsynced = true
			if e.acted {
				sync()
			}
			r.written.Add(1)
		case <-timer.C:
			sync()
			timer.Reset(syncEvery)
		}
	}
}

func (r *Recorder) fail(err error) {
	if err != nil {
		r.problem.Store(new(err.Error()))
	}
}

// encode returns a record's bytes in the file, padded.
func encode(rec record.Record, number uint64) ([]byte, error) {
	line, err := record.Append(nil, rec)
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	b.Write(make([]byte, recordBytes))
	w, err := flate.NewWriter(&b, flate.BestSpeed)
	if err != nil {
		return nil, err
	}
	if _, err := w.Write(line); err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	length := b.Len() - recordBytes
	b.Write(make([]byte, padded(int64(b.Len()))-int64(b.Len())))
	all := b.Bytes()
	copy(all, recordMark)
	binary.LittleEndian.PutUint64(all[8:], number)
	binary.LittleEndian.PutUint32(all[16:], uint32(length))
	binary.LittleEndian.PutUint32(all[20:], checksum(all, length))
	return all, nil
}

func checksum(frame []byte, length int) uint32 {
	return crc32.Update(crc32.Checksum(frame[:20], table), table, frame[recordBytes:recordBytes+length])
}

func padded(n int64) int64 { return (n + align - 1) / align * align }

// frame is one whole record in a file.
type frame struct {
	at     int64
	number uint64
	length int
}

func (f frame) end() int64 { return f.at + padded(int64(recordBytes+f.length)) }

// read returns the compressed record. intact is false if it is damaged, or was overwritten.
func (f frame) read(file io.ReaderAt) (packed []byte, intact bool, _ error) {
	whole := make([]byte, recordBytes+f.length)
	if _, err := file.ReadAt(whole, f.at); err != nil {
		return nil, false, fmt.Errorf("read the flight recorder: %w", err)
	}
	intact = binary.LittleEndian.Uint64(whole[8:]) == f.number && checksum(whole, f.length) == binary.LittleEndian.Uint32(whole[20:])
	return whole[recordBytes:], intact, nil
}

// damagedTimes bounds how much of a damaged file is read: this many times its
// size. In an intact file each byte belongs to one record.
const damagedTimes = 4

// scan lists the intact records of a file, oldest first. Damaged ones are left out.
func scan(f io.ReaderAt, size int64) (out []frame, _ error) {
	in := bufio.NewReaderSize(io.NewSectionReader(f, headerBytes, size-headerBytes), 1<<20)
	head := make([]byte, align)
	var damaged, lastEnd int64
	for at := int64(headerBytes); at+align <= size && damaged <= damagedTimes*size; at += align {
		if _, err := io.ReadFull(in, head); errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			break
		} else if err != nil {
			return nil, fmt.Errorf("read the flight recorder: %w", err)
		}
		fr := frame{at: at, number: binary.LittleEndian.Uint64(head[8:]), length: int(binary.LittleEndian.Uint32(head[16:]))}
		if at < lastEnd || string(head[:len(recordMark)]) != recordMark || fr.length > record.MaxBytes || fr.end() > size {
			continue
		}
		switch _, intact, err := fr.read(f); {
		case err != nil && !errors.Is(err, io.EOF):
			return nil, err
		case intact:
			out, lastEnd = append(out, fr), fr.end()
		default:
			damaged += int64(recordBytes + fr.length)
		}
	}
	slices.SortFunc(out, func(a, b frame) int { return cmp.Compare(a.number, b.number) })
	return out, nil
}

// Is reports whether a file is a flight recorder's, by its first bytes.
func Is(f io.ReaderAt) bool {
	b := make([]byte, len(fileMark))
	n, _ := f.ReadAt(b, 0) //nolint:errcheck // too short is no recorder's
	return string(b[:n]) == fileMark
}

// Lines reads a recorder's file, oldest record first, as the lines that
// record.NewReader reads. The recorder may be writing meanwhile: a record that is
// overwritten before it is read is left out.
func Lines(f io.ReaderAt, size int64) (io.Reader, error) {
	head := make([]byte, len(fileMark)+4)
	if _, err := f.ReadAt(head, 0); err != nil || string(head[:len(fileMark)]) != fileMark {
		return nil, errors.New("it is no file of a flight recorder")
	}
	if v := binary.LittleEndian.Uint32(head[len(fileMark):]); v != version {
		return nil, fmt.Errorf("it is a flight recorder's file of version %d, this cleave reads %d; use the cleave that wrote the file", v, version)
	}
	frames, err := scan(f, size)
	if err != nil {
		return nil, err
	}
	return &lines{file: f, frames: frames}, nil
}

type lines struct {
	file   io.ReaderAt
	frames []frame
	rest   []byte
}

// Read implements [io.Reader].
func (l *lines) Read(b []byte) (int, error) {
	for len(l.rest) == 0 {
		if len(l.frames) == 0 {
			return 0, io.EOF
		}
		fr := l.frames[0]
		l.frames = l.frames[1:]
		packed, intact, err := fr.read(l.file)
		if err != nil {
			return 0, err
		}
		if !intact {
			continue
		}
		if l.rest, err = io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(packed)), record.MaxBytes+1)); err != nil {
			return 0, fmt.Errorf("read the flight recorder: record %d: %w", fr.number, err)
		}
	}
	n := copy(b, l.rest)
	l.rest = l.rest[n:]
	return n, nil
}
