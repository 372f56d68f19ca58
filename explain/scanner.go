package explain

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"

	"github.com/cleave-cri/cleave/engine/record"
)

// scanner finds the records in a text, however they are arranged: on lines, indented, in arrays, or
// in several such files one after another. A [json.Decoder] would not do: it has no limit for a
// value, counts no lines, and stops at a byte order mark.
type scanner struct {
	in *bufio.Reader
	// number counts the calls of next. place is the line on which the last record began, or the
	// line of the error.
	number, place int

	line   int // of the next byte
	arrays int // that are open
	text   []byte
}

func newScanner(r io.Reader) *scanner {
	return &scanner{in: bufio.NewReaderSize(r, 1<<16), line: 1}
}

// next returns the next record, or io.EOF after the last one. If the text was cut, the error is
// [record.ErrTruncated] within a record, and [io.ErrUnexpectedEOF] between two.
func (s *scanner) next() (record.Record, error) {
	s.number++
	err := s.skipToObject()
	if s.place = s.line; err != nil {
		return record.Record{}, err
	}
	var r record.Record
	if err = s.readObject(); err == nil {
		r, err = decode(s.text)
	}
	if err != nil {
		// A quote or bracket that is missing makes a record seem too long, or cut.
		err = cmp.Or(s.syntaxError(), err)
	}
	// A record that was cut before a value takes the next file's record for that value.
	if errors.Is(err, record.ErrTruncated) && bytes.Contains(s.text[1:], []byte(`{"Format":`)) {
		err = errors.New("not a record: it is cut off and another one follows; remove the part that is cut off")
	}
	return r, err
}

// skipToObject reads what may stand between records.
func (s *scanner) skipToObject() error {
	const byteOrderMark, recordSeparator = '\ufeff', '\x1e' // the latter is from jq --seq (RFC 7464)
	for {
		c, _, err := s.in.ReadRune()
		switch {
		case errors.Is(err, io.EOF) && s.arrays > 0:
			return io.ErrUnexpectedEOF
		case err != nil:
			return err
		case c == '{':
			return s.in.UnreadRune()
		case c == '\n':
			s.line++
		case c == '[':
			s.arrays++
		case c == ']' && s.arrays > 0:
			s.arrays--
		case c == ' ', c == '\t', c == '\r', c == ',', c == byteOrderMark, c == recordSeparator:
		default:
			if err := s.in.UnreadRune(); err != nil {
				return err
			}
			start, _ := s.in.Peek(20) //nolint:errcheck // less will do for a message
			start, _, _ = bytes.Cut(start, []byte("\n"))
			return fmt.Errorf("not a record: it begins with %q; give a file of `cleave simulate --record` or of the flight recorder", start)
		}
	}
}

// readObject reads into s.text up to the brace that closes the first one. It drops indentation,
// which does not count towards the limit.
func (s *scanner) readObject() error {
	s.text = s.text[:0]
	var depth int
	var quoted, escaped, blank bool
	for len(s.text) < record.MaxBytes {
		c, err := s.in.ReadByte()
		if err != nil {
			return truncated(err)
		}
		afterBlank := blank
		blank = !quoted && isSpace(c)
		if blank && afterBlank && c != '\n' {
			continue
		}
		s.text = append(s.text, c)
		switch {
		case c == '\n' && quoted:
			return s.brokenString()
		case c == '\n':
			s.line++
		case escaped:
			escaped = false
		case c == '"':
			quoted = !quoted
		case quoted:
			escaped = c == '\\'
		case c == '{':
			depth++
		case c == '}':
			if depth--; depth == 0 {
				return nil
			}
		}
	}
	return record.ErrTooLarge
}

// brokenString is the error for a line that ends within a string. If nothing follows, the file was
// cut there and then saved by an editor.
func (s *scanner) brokenString() error {
	for {
		c, err := s.in.ReadByte()
		if err != nil {
			return truncated(err)
		}
		if !isSpace(c) {
			return errors.New("not a record: a line ends within quotes; join the lines, or remove the record if it is cut off")
		}
	}
}

// syntaxError returns what is not JSON in s.text, other than an early end, and moves s.place there.
func (s *scanner) syntaxError() error {
	text := bytes.TrimSpace(s.text)
	var syntax *json.SyntaxError
	if err := json.Unmarshal(text, new(struct{})); !errors.As(err, &syntax) || syntax.Offset >= int64(len(text)) {
		return nil
	}
	s.place += bytes.Count(text[:syntax.Offset-1], []byte("\n"))
	return fmt.Errorf("not a record: %w; correct or remove it", syntax)
}

// roundedLargest matches a value that was the largest int64 before jq 1.6 took it for a float64.
// Records have that number for "as much as there is".
var roundedLargest = regexp.MustCompile(`": ?9223372036854776000\b`)

// decode reads a record that may be spread over several lines.
func decode(text []byte) (record.Record, error) {
	line := append(bytes.ReplaceAll(text, []byte("\n"), []byte(" ")), '\n')
	if bytes.Contains(line, []byte("9223372036854776000")) { // much faster than the expression
		line = roundedLargest.ReplaceAllLiteral(line, []byte(`":9223372036854775807`))
	}
	r, err := record.NewReader(bytes.NewReader(line)).Next()
	return r, cmp.Or(errors.Unwrap(err), err) // without the reader's line, which is always 1
}

// truncated converts the end of the text within a record.
func truncated(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) { // the latter is from gzip
		return record.ErrTruncated
	}
	return err
}

func isSpace(c byte) bool { return c == ' ' || c == '\t' || c == '\r' || c == '\n' }
