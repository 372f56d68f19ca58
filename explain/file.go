package explain

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/evict/flight"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Stdin is the file name that stands for standard input.
const Stdin = "-"

// ErrDifferent says that this engine's decision differs from the recorded one.
var ErrDifferent = errors.New("this engine decides otherwise")

// Explain writes the sentences for all records of a file, or those about a pod, each on one line:
// nothing in the file can control the terminal. A truncated record at the end of the file is
// reported, but is no error.
func Explain(w io.Writer, file, pod string) error {
	out := termtext.NewWriter(w)
	told := 0
	err := each(out, file, func(r record.Record, number int) error {
		sentences := Sentences(r, pod)
		if len(sentences) > 0 {
			if told++; told > 1 {
				out.Printf("\n")
			}
			out.Printf("%d. %s\n", number, termtext.Name(sentences[0]))
		}
		for _, s := range sentences[min(1, len(sentences)):] {
			out.Printf("   %s\n", termtext.Name(s))
		}
		return nil
	})
	if err == nil && told == 0 {
		err = fmt.Errorf("explain %s: there is no record%s", file, about(pod))
	}
	return errors.Join(err, out.Err())
}

func about(pod string) string {
	if pod == "" {
		return ""
	}
	return fmt.Sprintf(" with a pod %q; write name or namespace/name", pod)
}

// Replay repeats all decisions of a file and writes the differences of this engine; if there are
// any the error is ErrDifferent.
func Replay(w io.Writer, file string) error {
	out := termtext.NewWriter(w)
	seen, records, different, older := 0, 0, 0, 0
	err := each(out, file, func(r record.Record, number int) error {
		seen++
		if !r.Pass() && len(r.Steps) == 0 {
			return nil // nothing was decided
		}
		records++
		if r.Engine != engine.Version {
			older++
		}
		differences, err := record.Replay(r)
		if err != nil {
			return err
		}
		if len(differences) > 0 {
			different++
			out.Printf("record %d, engine %d, %s: %d differences\n", number, r.Engine, termtext.Name(r.Decider), len(differences))
		}
		for _, d := range differences {
			out.Printf("  %s\n", termtext.Name(fmt.Sprint(d)))
		}
		return nil
	})
	if err == nil && seen == 0 {
		err = fmt.Errorf("replay %s: there is no record", file)
	}
	if err == nil {
		out.Printf("%d decisions made again, %d otherwise", records, different)
		if older > 0 {
			out.Printf("; %d are of another engine than %d", older, engine.Version)
		}
		out.Printf("\n")
	}
	if err == nil && different > 0 {
		err = fmt.Errorf("replay %s: %w in %d of %d records", file, ErrDifferent, different, records)
	}
	return errors.Join(err, out.Err())
}

// each reads a file record by record, and numbers them from 1.
func each(out *termtext.Writer, file string, visit func(r record.Record, number int) error) error {
	f := os.Stdin
	if file == Stdin {
		file = "standard input"
	} else {
		var err error
		if f, err = os.Open(file); err != nil {
			return fmt.Errorf("read records: %w", err)
		}
		defer f.Close() //nolint:errcheck // only read
	}
	text, note, err := textOf(f)
	if err != nil {
		return fmt.Errorf("read records from %s: %w", file, err)
	}
	if note != "" {
		out.Printf("%s: %s\n", file, note)
	}
	for records := newScanner(text); ; {
		r, err := records.next()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case errors.Is(err, record.ErrTruncated):
			out.Printf("%s: the last record, on line %d, is not whole and is left out\n", file, records.place)
			return nil
		case errors.Is(err, io.ErrUnexpectedEOF):
			out.Printf("%s: line %d: the file ends early; what followed is not whole and is left out\n", file, records.place)
			return nil
		case err == nil:
			err = visit(r, records.number)
		}
		if err != nil {
			return fmt.Errorf("%s: line %d, record %d: %w", file, records.place, records.number, err)
		}
	}
}

// textOf returns the JSON in a file, which may be a flight recorder's, compressed with gzip, saved
// as UTF-16, or a pipe. The note says what is missing from it.
func textOf(f *os.File) (text io.Reader, note string, err error) {
	if info, err := f.Stat(); err == nil && flight.Is(f) {
		return recorderText(f, info.Size())
	}
	in := bufio.NewReader(f)
	if head, err := in.Peek(2); err == nil && string(head) == "\x1f\x8b" {
		unpacked, err := gzip.NewReader(in)
		if err != nil {
			return nil, "", fmt.Errorf("unpack: %w", err)
		}
		in = bufio.NewReader(unpacked)
	}
	if head, err := in.Peek(16); err == nil && flight.Is(bytes.NewReader(head)) {
		all, err := io.ReadAll(io.LimitReader(in, flight.SizeBytes+1))
		if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) { // the size shows that gzip was cut
			return nil, "", err
		}
		return recorderText(bytes.NewReader(all), int64(len(all)))
	}
	return transform.NewReader(in, unicode.BOMOverride(transform.Nop)), "", nil
}

// recorderText is textOf for a flight recorder's file.
func recorderText(f io.ReaderAt, sizeBytes int64) (text io.Reader, note string, err error) {
	switch {
	case sizeBytes > flight.SizeBytes:
		return nil, "", fmt.Errorf("a flight recorder's file ends at byte %d, but more follows: give one file at a time", flight.SizeBytes)
	case sizeBytes < flight.SizeBytes:
		note = fmt.Sprintf("the flight recorder's file ends after %d of %d bytes; records may be missing", sizeBytes, flight.SizeBytes)
	}
	text, err = flight.Lines(f, sizeBytes)
	return text, note, err
}
