package explain

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/evict/flight"
)

// replayed is what Replay writes about a file with this text, and its error.
func replayed(t *testing.T, text string) (string, error) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "records")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	err := Replay(&out, file)
	return out.String(), err
}

// TestArrangements: records that cat and jq have put together are all read. Otherwise the place is
// named from which they are not.
func TestArrangements(t *testing.T) {
	t.Parallel()
	_, text := written(t, full(t, engine.Cleave()))
	var indented bytes.Buffer
	if err := json.Indent(&indented, text, "", "  "); err != nil {
		t.Fatal(err)
	}
	line, spread, one := string(text), indented.String(), strings.TrimSpace(string(text))
	array := "[" + one + "," + one + "]\n"
	afterSpread := 1 + strings.Count(spread, "\n")
	for _, tc := range []struct {
		name, text string
		records    int
		note, err  string
	}{
		{name: "two arrays", text: array + array, records: 4},
		{name: "an array, then lines", text: array + line, records: 3},
		{name: "lines, then an array", text: line + array, records: 3},
		{name: "lines, then indented", text: line + spread + line, records: 3},
		{name: "an empty array first", text: "[]\n" + line, records: 1},
		{name: "arrays in an array", text: "[" + array + "," + array + "]", records: 4},
		{name: "files without final line breaks", text: one + one, records: 2},
		{name: "files with byte order marks", text: "\ufeff" + line + "\ufeff" + array + "\ufeff" + spread, records: 4},
		{name: "empty lines", text: strings.Repeat("\n", 100) + spread + "\n" + line, records: 2},
		{name: "Windows lines", text: strings.ReplaceAll(spread+line, "\n", "\r\n"), records: 2},
		{name: "jq --seq", text: "\x1e" + line + "\x1e" + line, records: 2},
		{name: "brackets and quotes in a name", text: strings.ReplaceAll(line+line, `"shop"`, `"}]\"{\\"`), records: 2},
		{name: "indented beyond the limit", text: "{" + strings.Repeat(" ", record.MaxBytes) + line[1:], records: 1},

		{name: "cut", text: spread + one[:50], records: 1, note: fmt.Sprintf("on line %d, is not whole", afterSpread)},
		{name: "cut in a text and saved", text: line + one[:5] + "\r\n", records: 1, note: "on line 2, is not whole"},
		{name: "an array that is cut after a record", text: "[" + one + ",\n", records: 1, note: "line 2: the file ends early"},

		{name: "text after an array", text: array + "done\n", err: `line 2, record 3: not a record: it begins with "done"`},
		{name: "the end of an array", text: line + "]\n" + line, err: "line 2, record 2: not a record"},
		{name: "cut in a text, then a file", text: line + one[:5] + line + line, err: "line 2, record 2: not a record"},
		{name: "cut before a value, then a file", text: line + `{"Format":` + line, err: "line 2, record 2: not a record"},
		{name: "a line that an editor has wrapped", text: strings.Replace(line, "shop", "sh\nop", 1), err: "line 1, record 1: not a record"},
		{name: "a slip in an indented record", text: spread + strings.Replace(spread, `"Engine":`, `"Engine"`, 1), err: fmt.Sprintf("line %d, record 2: not a record", afterSpread+2)},
		{name: "another object", text: spread + "{}", err: fmt.Sprintf("line %d, record 2: not a record", afterSpread)},
		{name: "UTF-16 after UTF-8", text: line + "\xff\xfe{\x00", err: "line 2, record 2: not a record"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			out, err := replayed(t, tc.text)
			if tc.err != "" {
				if err == nil || !strings.Contains(err.Error(), tc.err) {
					t.Errorf("%v, want %s\n%s", err, tc.err, out)
				}
				return
			}
			note, _, ok := strings.Cut(out, fmt.Sprintf("%d decisions made again", tc.records))
			if err != nil || !ok || !strings.Contains(note, tc.note) || tc.note == "" && note != "" {
				t.Errorf("%v, want %d records and the note %q\n%s", err, tc.records, tc.note, out)
			}
		})
	}
}

// TestNumberThatJqHasRounded: jq 1.6 rounds the largest int64, which stands for "as much as there
// is", to a number that does not fit.
func TestNumberThatJqHasRounded(t *testing.T) {
	t.Parallel()
	for _, space := range []string{"", " "} {
		r, err := newScanner(strings.NewReader(`{"Format":1,"Engine":8,"Steps":[{"Logs":{"NeedBytes":` + space + `9223372036854776000}}]}`)).next()
		if err != nil || r.Steps[0].Logs.NeedBytes != math.MaxInt64 {
			t.Errorf("%+v, %v", r.Steps, err)
		}
	}
}

// TestRecordBeyondTheLimit: it is refused for its size before its end is looked for.
func TestRecordBeyondTheLimit(t *testing.T) {
	t.Parallel()
	for _, before := range []string{"", "["} {
		if _, err := replayed(t, before+`{"Format":1,"Engine":5,"x":"`+strings.Repeat("a", record.MaxBytes)); !errors.Is(err, record.ErrTooLarge) {
			t.Errorf("after %q: %v", before, err)
		}
	}
}

// TestRecorderFileOfAnotherSize: a copy that was cut short, or has another file after it, does not
// pass for a whole one.
func TestRecorderFileOfAnotherSize(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), flight.FileName)
	recorder, err := flight.Open(file, flight.SizeBytes)
	if err != nil {
		t.Fatal(err)
	}
	if err := recorder.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	whole, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if out, _ := replayed(t, string(whole)); out != "" { //nolint:errcheck // it has no records
		t.Errorf("whole: %s", out)
	}
	if out, _ := replayed(t, string(whole[:1<<20])); !strings.Contains(out, "ends after 1048576 of") { //nolint:errcheck // it has no records
		t.Errorf("cut: %s", out)
	}
	if _, err := replayed(t, string(whole)+"{}"); err == nil || !strings.Contains(err.Error(), "one file at a time") {
		t.Errorf("with more after it: %v", err)
	}
}
