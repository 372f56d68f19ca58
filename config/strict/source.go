package strict

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"sort"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
	encoding "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// yamlDirective matches a YAML directive before the first document.
var yamlDirective = regexp.MustCompile(`\A(?:[ \t]*(?:#.*)?\r?\n)*%YAML[ \t]+1\.`)

// source returns a file's text in UTF-8 without a byte order mark, as editors and Windows save it
// with one or in UTF-16. It returns nil after a fault.
func (p *Parser) source(data []byte) []byte {
	start := &yaml.Node{Line: 1, Column: 1}
	if bytes.HasPrefix(data, []byte("\x1f\x8b")) {
		p.Fault(start, "", "the file is compressed with gzip: unpack it with gunzip first")
		return nil
	}
	text, _, err := transform.Bytes(encoding.BOMOverride(transform.Nop), data)
	if err != nil {
		p.Fault(start, "", "the file is not UTF-8: %v", err)
		return nil
	}
	for at := 0; at < len(text); {
		r, size := utf8.DecodeRune(text[at:])
		if r == 0 || r == utf8.RuneError && size == 1 {
			line := 1 + bytes.Count(text[:at], []byte("\n"))
			column := 1 + utf8.RuneCount(text[1+bytes.LastIndexByte(text[:at], '\n'):at])
			what := "a character that is not UTF-8"
			if r == 0 {
				what = "a zero byte, which no text has"
			}
			p.Fault(&yaml.Node{Line: line, Column: column}, "", "%s: save the file as UTF-8", what)
			return nil
		}
		at += size
	}
	// The library knows version 1.1 only, which differs in nothing that is allowed here.
	if found := yamlDirective.FindIndex(text); found != nil {
		text = slices.Clone(text)
		text[bytes.LastIndexByte(text[:found[1]], '%')] = '#'
	}
	return text
}

// valid returns the error of the YAML library for all documents of a text.
func valid(text []byte) error { return validFrom(bytes.NewReader(text)) }

func validFrom(r io.Reader) error {
	decoder := yaml.NewDecoder(r)
	for {
		if err := decoder.Decode(new(yaml.Node)); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// syntaxError says where the text stops being YAML, and why, from the error of the YAML library for
// it. The library itself names the line where it noticed, or where the enclosing map begins.
func syntaxError(text []byte, err error) (line, column int, message string) {
	lines := bytes.SplitAfter(text, []byte("\n"))
	upTo := func(n int) []byte { return bytes.Join(lines[:n], nil) }
	// Later lines don't matter after the one where the library noticed.
	fails := func(n int) bool {
		got := valid(upTo(n))
		return got != nil && got.Error() == err.Error()
	}
	// That is seldom far from where it stopped reading, which saves parsing a long text many times.
	const near = 4
	first, last := 1, linesRead(text)
	if last > near && !fails(last-near) {
		first = last - near + 1
	}
	noticed := first + sort.Search(last-first, func(i int) bool { return fails(first + i) })
	// The cause is on the first line after the last good text: a quote or a bracket may be open
	// since then.
	line = noticed
	const most = 2 << 20 // bytes that are parsed in search of it
	for parsed := 0; line > 1 && valid(upTo(line-1)) != nil; line-- {
		if parsed += len(upTo(line - 1)); parsed > most {
			line = noticed
			break
		}
	}
	// "key:" and a no-break space are a valid text, so that only the next key seems wrong.
	if bytes.IndexFunc(lines[line-1], Invisible) < 0 && valid(visible(upTo(line))) == nil {
		for line > 1 && bytes.IndexFunc(lines[line-1], Invisible) < 0 {
			line--
		}
	}
	content := strings.TrimRight(string(lines[line-1]), "\r\n")
	indent := content[:len(content)-len(strings.TrimLeftFunc(content, unicode.IsSpace))]
	return line, 1 + utf8.RuneCountInString(indent), cause(upTo(line-1), indent, content[len(indent):], strings.TrimPrefix(err.Error(), "yaml: "))
}

// linesRead is the number of lines that the YAML library reads of a text before it gives up.
func linesRead(text []byte) int {
	unread := bytes.NewReader(text)
	if validFrom(byteByByte{unread}) == nil {
		unread.Reset(nil)
	}
	return 1 + bytes.Count(text[:len(text)-unread.Len()], []byte("\n"))
}

// byteByByte keeps its caller from reading ahead.
type byteByByte struct{ r io.Reader }

// Read implements [io.Reader].
func (r byteByByte) Read(b []byte) (int, error) { return r.r.Read(b[:min(1, len(b))]) }

// visible has plain spaces for invisible characters.
func visible(text []byte) []byte {
	return bytes.Map(func(r rune) rune {
		if Invisible(r) {
			return ' '
		}
		return r
	}, text)
}

// position is where the library noticed an error.
var position = regexp.MustCompile(`^line \d+: `)

// cause says in words why a line after good text is wrong.
func cause(before []byte, indent, content, message string) string {
	message = position.ReplaceAllString(message, "")
	sample := "x: 1"
	if strings.HasPrefix(content, "-") {
		sample = "- x"
	}
	odd := strings.IndexFunc(indent+content, Invisible)
	closed := func(quote string) bool { return valid(slices.Concat(before, []byte(indent+content+quote+"\n"))) == nil }
	has := func(s string) bool { return strings.Contains(message, s) }
	switch {
	case strings.Contains(indent, "\t"):
		return "the line is indented with a tab: use spaces"
	case strings.HasPrefix(content, "```"):
		return "the line is Markdown: remove it"
	case odd >= 0:
		r, _ := utf8.DecodeRuneInString((indent + content)[odd:])
		return fmt.Sprintf("the line has a character that only looks like a space or can't be seen, %U: write a plain space, or none", r)
	case valid(slices.Concat(before, []byte(indent+sample+"\n"))) != nil:
		return "the line is not indented like those above it"
	case closed(`"`), closed("'"):
		return "a quote is not closed"
	case has("mapping values are not allowed"):
		return "the value has a colon in it: put it in quotes"
	case has("could not find expected ':'"):
		return `there is no colon with a space after the key: write "key: value"`
	case has("',' or ']'"), has("',' or '}'"), has("did not find expected node content"):
		return "a bracket is not closed; a value that begins with one has to be in quotes"
	case has("cannot start any token"), has("alphabetic or numeric character"):
		return "the value begins with a special character: put it in quotes"
	case has("unknown escape character"):
		return `a backslash has a meaning in double quotes: use single quotes`
	case has("did not find expected key"):
		return "something follows after the end of the value: put the whole value in quotes"
	}
	return message
}
