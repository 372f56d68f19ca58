package explain

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/cleave-cri/cleave/agent/evict/flight"
	"github.com/cleave-cri/cleave/agent/page"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
)

// Stdin is the file name that stands for standard input.
const Stdin = "-"

// ErrDifferent says that this engine's decision differs from the recorded one.
var ErrDifferent = errors.New("this engine decides otherwise")

// Explain writes the sentences for all records of a file, or those about a pod, each on one line:
// nothing in the file can control the terminal. A truncated record at the end of the file is
// reported, but is no error.
func Explain(w io.Writer, file, pod string) error {
	out := page.NewWriter(w)
	told := 0
	err := each(out, file, func(r record.Record, line int) error {
		sentences := Sentences(r, pod)
		if len(sentences) > 0 {
			if told++; told > 1 {
				out.Printf("\n")
			}
			out.Printf("%d. %s\n", line, page.Name(sentences[0]))
		}
		for _, s := range sentences[min(1, len(sentences)):] {
			out.Printf("   %s\n", page.Name(s))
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
	out := page.NewWriter(w)
	seen, records, different, older := 0, 0, 0, 0
	err := each(out, file, func(r record.Record, line int) error {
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
			out.Printf("record %d, engine %d, %s: %d differences\n", line, r.Engine, page.Name(r.Decider), len(differences))
		}
		for _, d := range differences {
			out.Printf("  %s\n", page.Name(fmt.Sprint(d)))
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

// each reads a file record by record.
func each(out *page.Writer, file string, visit func(r record.Record, line int) error) error {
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
	lines, err := linesOf(f)
	reader := record.NewReader(lines)
	for err == nil {
		var r record.Record
		if r, err = reader.Next(); err == nil {
			err = visit(r, reader.Line())
		}
	}
	switch {
	case errors.Is(err, io.EOF):
		err = nil
	case errors.Is(err, record.ErrTruncated), errors.Is(err, io.ErrUnexpectedEOF): // the latter from gzip
		out.Printf("%s: the last record is not whole and is left out\n", file)
		err = nil
	default:
		err = fmt.Errorf("%s: %w", file, err)
	}
	return err
}

// linesOf returns the records in a file, which may be a flight recorder's, compressed with gzip,
// saved anew by an editor, or a pipe.
func linesOf(f *os.File) (io.Reader, error) {
	if flight.Is(f) {
		info, err := f.Stat()
		if err != nil {
			return f, err
		}
		return flight.Lines(f, info.Size())
	}
	in := bufio.NewReader(f)
	if head, err := in.Peek(2); err == nil && string(head) == "\x1f\x8b" {
		unpacked, err := gzip.NewReader(in)
		if err != nil {
			return in, fmt.Errorf("unpack: %w", err)
		}
		in = bufio.NewReader(unpacked)
	}
	if head, err := in.Peek(16); err == nil && flight.Is(bytes.NewReader(head)) {
		all, err := io.ReadAll(io.LimitReader(in, flight.SizeBytes))
		if err != nil {
			return in, err
		}
		return flight.Lines(bytes.NewReader(all), int64(len(all)))
	}
	plain := bufio.NewReader(transform.NewReader(in, unicode.BOMOverride(transform.Nop)))
	head, _ := plain.Peek(64) //nolint:errcheck // the next read has the error
	first, _, _ := bytes.Cut(bytes.TrimSpace(head), []byte("\n"))
	if first = bytes.TrimSpace(first); string(first) == "{" || bytes.HasPrefix(first, []byte("[")) {
		d := json.NewDecoder(plain)
		if first[0] == '[' {
			if _, err := d.Token(); err != nil {
				return plain, err
			}
		}
		return &savedValues{d: d}, nil
	}
	text := bufio.NewScanner(plain)
	text.Buffer(nil, record.MaxBytes+1)
	text.Split(func(data []byte, atEOF bool) (int, []byte, error) {
		end := 1 + bytes.IndexByte(data, '\n')
		if end == 0 && atEOF {
			end = len(data)
		}
		if end == 0 {
			return 0, nil, nil
		}
		return end, data[:end:end], nil
	})
	return &savedLines{text: text}, nil
}

// savedLines are the lines of a text without empty ones at its end. If the last line is a whole
// record that lacks its line break, it gets one: editors and spreadsheets leave it out.
type savedLines struct {
	text  *bufio.Scanner
	empty int // lines that were read and not returned yet
	rest  []byte
}

// Read implements [io.Reader].
func (l *savedLines) Read(b []byte) (int, error) {
	for len(l.rest) == 0 {
		if !l.text.Scan() {
			err := l.text.Err()
			if errors.Is(err, bufio.ErrTooLong) {
				err = record.ErrTooLarge
			}
			return 0, cmp.Or(err, io.EOF)
		}
		line := l.text.Bytes()
		if len(bytes.TrimSpace(line)) == 0 {
			l.empty++
			continue
		}
		if !bytes.HasSuffix(line, []byte("\n")) && json.Valid(line) {
			line = append(line, '\n')
		}
		l.rest = append(bytes.Repeat([]byte("\n"), l.empty), line...)
		l.empty = 0
	}
	n := copy(b, l.rest)
	l.rest = l.rest[n:]
	return n, nil
}

// savedValues are records that a program such as jq has spread over several lines, or put into
// an array, each on one line again.
type savedValues struct {
	d    *json.Decoder
	line bytes.Buffer
}

// Read implements [io.Reader].
func (v *savedValues) Read(b []byte) (int, error) {
	if v.line.Len() == 0 {
		var value json.RawMessage
		if !v.d.More() {
			return 0, io.EOF
		}
		if err := v.d.Decode(&value); err != nil {
			return 0, err
		}
		if err := json.Compact(&v.line, value); err != nil {
			return 0, err
		}
		v.line.WriteByte('\n')
	}
	return v.line.Read(b)
}
