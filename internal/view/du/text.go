package du

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// WriteText prints a report for people.
func (r Report) WriteText(w io.Writer, _ time.Time) error {
	out := termtext.NewWriter(w)
	name := r.UID
	if r.Pod != "" {
		name = r.Namespace + "/" + r.Pod + " (" + r.UID + ")"
	}
	if r.Container != "" {
		name = "Container " + r.Container + " of pod " + name
	} else {
		name = "Pod " + name
	}
	out.Printf("%s, looked at for %s\n", name, r.Finished.Sub(r.Started).Round(time.Millisecond))
	writeProblems(out, r.Partial, r.Problems)
	out.Printf("\n")
	r.writePlaces(out)
	for _, note := range r.Notes {
		out.Printf("%s\n", note)
	}
	tables := []table{
		r.heldTable("LARGEST FOLDERS", func(f Found) []Held { return f.Folders }),
		r.heldTable("LARGEST FILES", func(f Found) []Held { return f.Files }),
		r.heldTable(patternsTitle, func(f Found) []Held { return f.Patterns }),
		r.openTable(),
	}
	slices.SortStableFunc(tables, func(a, b table) int { return cmp.Compare(b.largest, a.largest) })
	for _, t := range tables {
		t.write(out, r.Most)
	}
	return out.Err()
}

const patternsTitle = "FILES OF ONE PATTERN"

func writeProblems(out *termtext.Writer, partial bool, problems []string) {
	if partial {
		out.Printf("! Not all of it was looked at: figures are lower bounds, and something larger may be missing.\n")
	}
	for _, p := range problems {
		out.Printf("! %s\n", p)
	}
}

// table is a table of a report, with tabs between its cells. The one with the largest entry comes
// first.
type table struct {
	title   string
	rows    []string
	largest int64
}

// write prints the first rows, and nothing if there are none.
func (t table) write(out *termtext.Writer, most int) {
	if len(t.rows) == 0 {
		return
	}
	out.Printf("\n")
	tw, flush := out.Table()
	tw.Printf("%s\n", t.title)
	for _, row := range t.rows[:min(len(t.rows), most)] {
		tw.Printf("%s\n", row)
	}
	flush()
	if n := len(t.rows) - most; n > 0 {
		out.Printf("and %d more (--output json has all)\n", n)
	}
}

// label is the readable name of a place.
func (f Found) label() string {
	if f.Container == "" {
		return f.What
	}
	return f.What + " of " + f.Container
}

func (r Report) weight(bytes, inodes int64) int64 {
	if r.ByInodes {
		return inodes
	}
	return bytes
}

func (r Report) writePlaces(out *termtext.Writer) {
	if len(r.Places) == 0 {
		out.Printf("It has nothing on disk that cleave knows.\n")
		return
	}
	places := slices.SortedStableFunc(slices.Values(r.Places), func(a, b Found) int {
		return cmp.Compare(r.weight(b.Bytes, b.Inodes), r.weight(a.Bytes, a.Inodes))
	})
	tw, flush := out.Table()
	tw.Printf("PLACE\tTAKES\tINODES\tPATH\n")
	for _, f := range places {
		if f.Gone {
			tw.Printf("%s\tis gone\t\t%s\n", f.label(), f.Path)
		} else {
			tw.Printf("%s\t%s\t%s\t%s\n", f.label(), least(bytesOf(f.Bytes), f.Partial), least(fmt.Sprint(f.Inodes), f.Partial), f.Path)
		}
	}
	flush()
}

// heldTable lists the folders or the files of all places.
func (r Report) heldTable(title string, of func(Found) []Held) table {
	var all []Held
	for _, f := range r.Places {
		for _, h := range of(f) {
			h.Path = f.Path + h.Path
			all = append(all, h)
		}
	}
	slices.SortStableFunc(all, func(a, b Held) int {
		return cmp.Or(cmp.Compare(r.weight(b.Bytes, b.Inodes), r.weight(a.Bytes, a.Inodes)), cmp.Compare(a.Path, b.Path))
	})
	t := table{title: "TAKES\tINODES\t" + title}
	for _, h := range all {
		t.rows = append(t.rows, fmt.Sprintf("%s\t%d\t%s", bytesOf(h.Bytes), h.Inodes, h.Path))
		t.largest = max(t.largest, r.weight(h.Bytes, h.Inodes))
	}
	return t
}

// openTable lists the deleted files that are still open.
func (r Report) openTable() table {
	t := table{title: "TAKES\tDELETED, STILL OPEN\tPROCESS\tCONTAINER"}
	for _, f := range r.Open {
		t.rows = append(t.rows, fmt.Sprintf("%s\t%s\t%d\t%s", bytesOf(f.Bytes), f.Name, f.PID, f.Container))
	}
	if len(r.Open) > 0 {
		t.largest = r.weight(r.Open[0].Bytes, 1)
	}
	return t
}

// least marks a lower bound.
func least(text string, partial bool) string {
	if partial {
		return "≥ " + text
	}
	return text
}

func bytesOf(n int64) string { return termtext.Bytes(uint64(max(n, 0))) }
