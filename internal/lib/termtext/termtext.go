// Package termtext formats text for a terminal, such as that of `cleave status`.
package termtext

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// Bytes formats an amount with a binary unit, as Kubernetes does: "1.5Gi".
func Bytes(n uint64) string {
	units := []string{"", "Ki", "Mi", "Gi", "Ti", "Pi"}
	value, unit := float64(n), 0
	for value >= 1024 && unit < len(units)-1 {
		value /= 1024
		unit++
	}
	if unit == 0 {
		return fmt.Sprintf("%d", n)
	}
	return fmt.Sprintf("%.1f%s", value, units[unit])
}

// Gap tells free bytes from a threshold that [Bytes] formats alike: " (12.0Mi too little)" or " (3.1Mi to go)". It is
// empty if they look different, or are the same.
func Gap(freeBytes, thresholdBytes uint64) string {
	switch {
	case freeBytes == thresholdBytes || Bytes(freeBytes) != Bytes(thresholdBytes):
		return ""
	case freeBytes < thresholdBytes:
		return " (" + Bytes(thresholdBytes-freeBytes) + " too little)"
	default:
		return " (" + Bytes(freeBytes-thresholdBytes) + " to go)"
	}
}

// Count formats a number of things whose plural ends in s: "1 pod", "2 pods".
func Count[N int | int64](n N, thing string) string {
	if n != 1 {
		thing += "s"
	}
	return fmt.Sprintf("%d %s", n, thing)
}

var citation = regexp.MustCompile(` \([A-Z]{3,4}-[0-9]+(, [A-Z]{3,4}-[0-9]+)*\)`)

// WithoutRules removes citations such as " (KSS-2)" from a sentence. JSON keeps them.
func WithoutRules(text string) string { return citation.ReplaceAllString(text, "") }

// Writer remembers the first error, so that it has to be checked only once per page. All text
// passes through [Text].
type Writer struct {
	w   io.Writer
	err error
	// rest are the first bytes of a character whose other bytes have not been written yet. It is
	// a string so that Writers stay comparable.
	rest string
}

// NewWriter returns a Writer to w.
func NewWriter(w io.Writer) *Writer { return &Writer{w: w} }

// Write implements [io.Writer].
func (w *Writer) Write(b []byte) (int, error) {
	if w.err != nil {
		return 0, w.err
	}
	text := w.rest + string(b)
	whole := len(text)
	for i := len(text) - 1; i >= max(0, len(text)-utf8.UTFMax); i-- {
		if utf8.RuneStart(text[i]) {
			if !utf8.FullRuneInString(text[i:]) {
				whole = i
			}
			break
		}
	}
	w.rest = strings.Clone(text[whole:])
	_, w.err = io.WriteString(w.w, Text(text[:whole]))
	if w.err != nil {
		return 0, w.err
	}
	return len(b), nil
}

// Printf formats and writes. [Writer.Err] returns its error.
func (w *Writer) Printf(format string, args ...any) {
	_, _ = fmt.Fprintf(w, format, args...) // the error is kept in w
}

// Table returns a Writer whose cells end with tabs. flush aligns them and writes them to w.
func (w *Writer) Table() (table *Writer, flush func()) {
	columns := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	return NewWriter(columns), func() { _ = columns.Flush() } //nolint:errcheck // the error is kept in w
}

// Err is the first error, nil if there was none.
func (w *Writer) Err() error { return w.err }

// Text makes text safe to print that contains text from elsewhere: names of processes, pods and
// files, errors of servers. Invalid UTF-8, and each character that moves or hides others, is
// escaped as in a Go string (\x1b, \u202e), so that none changes the terminal. Line ends and tabs
// stay.
func Text(text string) string {
	if strings.IndexFunc(text, moves) < 0 { // the usual case
		return text
	}
	return escape(text, moves)
}

// escape writes invalid bytes, and the runes for which unsafe holds, as Go does.
func escape(text string, unsafe func(rune) bool) string {
	var b strings.Builder
	for len(text) > 0 {
		r, size := utf8.DecodeRuneInString(text)
		switch {
		case r == utf8.RuneError && size == 1:
			fmt.Fprintf(&b, `\x%02x`, text[0])
		case r != utf8.RuneError && unsafe(r):
			quoted := strconv.QuoteRuneToASCII(r)
			b.WriteString(quoted[1 : len(quoted)-1])
		default:
			b.WriteRune(r)
		}
		text = text[size:]
	}
	return b.String()
}

// moves says that a character is not simply printed: it controls the terminal, or how other
// characters are displayed. Invalid bytes are passed as U+FFFD.
func moves(r rune) bool {
	if r == '\n' || r == '\t' {
		return false
	}
	return r == utf8.RuneError || unicode.In(r, unicode.Cc, unicode.Cf, unicode.Zl, unicode.Zp,
		unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point)
}

// Name formats a file name or path as one piece of text: invalid UTF-8 and unprintable characters
// are escaped as in a Go string ("\xff", "\n"), and backslashes are doubled, so that no two names
// look alike and none changes the terminal.
func Name(name string) string {
	return escape(name, func(r rune) bool { return r == '\\' || !unicode.IsPrint(r) || moves(r) })
}

// Unname is the name that [Name] has written as text.
func Unname(text string) string {
	name, err := strconv.Unquote(`"` + strings.ReplaceAll(text, `"`, `\"`) + `"`)
	if err != nil {
		return text
	}
	return name
}

// JSON writes a value as JSON. Characters that [Text] would change are escaped as in JSON, which is
// the same value.
func JSON(w io.Writer, value any) error {
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetIndent("", "  ")
	if err := encoder.Encode(value); err != nil {
		return err
	}
	_, err := w.Write(escaped(b.Bytes(), unicode.MaxRune))
	return err
}

// escaped escapes characters for which moves returns true, up to a last one, as in a JSON string.
func escaped(text []byte, last rune) []byte {
	if bytes.IndexFunc(text, moves) < 0 {
		return text
	}
	out := make([]byte, 0, len(text)+64)
	for _, r := range string(text) {
		if !moves(r) || r > last {
			out = utf8.AppendRune(out, r)
			continue
		}
		for _, unit := range utf16.Encode([]rune{r}) {
			out = fmt.Appendf(out, `\u%04x`, unit)
		}
	}
	return out
}

// YAML writes a value as YAML, with the keys that it has in JSON, in their order.
func YAML(w io.Writer, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	var document yaml.Node
	// JSON is valid YAML, except for raw control characters, and for two escapes that make one
	// character.
	if err := yaml.Unmarshal(escaped(text, 0xffff), &document); err != nil {
		return fmt.Errorf("make YAML of JSON: %w", err)
	}
	unflow(&document)
	encoder := yaml.NewEncoder(w)
	encoder.SetIndent(2)
	return errors.Join(encoder.Encode(&document), encoder.Close())
}

// unflow clears a document's original style, so that it is written in the usual YAML style.
func unflow(n *yaml.Node) {
	n.Style = 0
	if n.Kind == yaml.ScalarNode && n.Tag == "!!str" && strings.ContainsFunc(n.Value, moves) {
		n.Style = yaml.DoubleQuotedStyle // in this style, what Text escapes keeps its value
	} else if n.Kind == yaml.ScalarNode && n.Tag == "!!str" {
		switch strings.ToLower(n.Value) {
		case "y", "n", "yes", "no", "on", "off": // booleans in YAML 1.1
			n.Style = yaml.DoubleQuotedStyle
		}
		if strings.Contains(n.Value, "\n") {
			n.Style = yaml.LiteralStyle
		}
	}
	for _, child := range n.Content {
		unflow(child)
	}
}

// Roughly is a time in one unit, such as "40 min" or "3 h".
func Roughly(seconds float64) string {
	switch {
	case seconds < 100:
		return fmt.Sprintf("%.0f s", seconds)
	case seconds < 100*60:
		return fmt.Sprintf("%.0f min", seconds/60)
	case seconds < 48*3600:
		return fmt.Sprintf("%.0f h", seconds/3600)
	}
	return fmt.Sprintf("%.0f days", seconds/(24*3600))
}

// rpcPrefix is how gRPC begins an error.
var rpcPrefix = regexp.MustCompile(`rpc error: code = \w+ desc = `)

// WithoutRPC removes gRPC's prefix from the errors in a text, which kubelets and older cleaves pass on as they are.
func WithoutRPC(text string) string { return rpcPrefix.ReplaceAllString(text, "") }

// Clock is a local time, with its date if it is long ago.
func Clock(at, now time.Time) string {
	if now.Sub(at) > 12*time.Hour {
		return at.Local().Format("2006-01-02 15:04")
	}
	return at.Local().Format("15:04")
}
