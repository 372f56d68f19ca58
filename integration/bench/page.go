package main

import (
	_ "embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"regexp"
	goruntime "runtime"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
)

// pageText is docs/performance.md with the names of figures in braces.
//
//go:embed performance.md
var pageText string

var (
	placeholder = regexp.MustCompile(`\{([a-z0-9_]+\.[a-z0-9_.]+)\}`)
	benchLine   = regexp.MustCompile(`(?m)^BENCH (\S+) (\S+)`)
)

// figures are the values of BENCH lines, by name.
type figures map[string]float64

func readFigures(file string) (figures, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	out := figures{}
	for _, line := range benchLine.FindAllStringSubmatch(string(text), -1) {
		if out[line[1]], err = strconv.ParseFloat(line[2], 64); err != nil {
			return nil, fmt.Errorf("read %s of %s: %w", line[1], file, err)
		}
	}
	return out, nil
}

// text is a figure with three digits, "-" if there is none.
func (f figures) text(name string) string {
	value, ok := f[name]
	switch {
	case !ok:
		return "-"
	case math.Abs(value) >= 100:
		return fmt.Sprintf("%.0f", value)
	}
	return fmt.Sprintf("%.3g", value)
}

// writePage writes the figures in a file into the page, and prints them beside those in the file
// before, if that is named.
func writePage(page, now, before string) error {
	measured, err := readFigures(now)
	if err != nil {
		return err
	}
	old, err := os.ReadFile(page)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	text, err := fill(pageText, string(old), measured, machine())
	if err != nil {
		return fmt.Errorf("write %s: %w", page, err)
	}
	if err := os.WriteFile(page, []byte(text), 0o644); err != nil || before == "" {
		return err
	}
	earlier, err := readFigures(before)
	if err != nil {
		return err
	}
	return compare(os.Stdout, earlier, measured)
}

// fill fills each section of a template whose figures were measured. The others stay as they are in
// the old page.
func fill(template, old string, measured figures, machine string) (string, error) {
	const mark = "\n## "
	sections, kept := strings.Split(template, mark), strings.Split(old, mark)
	for i, section := range sections {
		title, _, _ := strings.Cut(section, "\n")
		names := namesIn(section)
		missing := slices.DeleteFunc(slices.Clone(names), func(name string) bool { _, ok := measured[name]; return ok })
		at := slices.IndexFunc(kept, func(s string) bool { return strings.HasPrefix(s, title+"\n") })
		switch {
		case len(missing) == 0:
			sections[i] = placeholder.ReplaceAllStringFunc(strings.ReplaceAll(section, "{machine}", machine), func(name string) string {
				return measured.text(strings.Trim(name, "{}"))
			})
		case len(missing) == len(names) && at >= 0:
			sections[i] = kept[at]
		default:
			return "", fmt.Errorf("section %q lacks %s: run its benchmark", title, strings.Join(missing, ", "))
		}
	}
	return strings.Join(sections, mark), nil
}

func namesIn(text string) (names []string) {
	for _, found := range placeholder.FindAllStringSubmatch(text, -1) {
		names = append(names, found[1])
	}
	return names
}

func compare(w io.Writer, before, now figures) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "FIGURE\tBEFORE\tNOW")
	for _, name := range namesIn(pageText) {
		if _, ok := now[name]; ok {
			fmt.Fprintf(table, "%s\t%s\t%s\n", name, before.text(name), now.text(name))
		}
	}
	return table.Flush()
}

// machine names the processor.
func machine() string {
	model := goruntime.GOARCH
	if info, err := os.ReadFile("/proc/cpuinfo"); err == nil {
		if found := regexp.MustCompile(`(?m)^model name\s*: (.+)$`).FindSubmatch(info); found != nil {
			model = strings.NewReplacer("(R)", "", "(TM)", "", " Processor", "").Replace(string(found[1]))
		}
	}
	return fmt.Sprintf("%d cores (%s)", goruntime.NumCPU(), model)
}
