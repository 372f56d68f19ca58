package top

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/internal/view"
)

// style is the style of a line on a terminal with colours.
type style string

// Styles, as parameters of ECMA-48's SGR.
const (
	plain  style = ""
	bold   style = "1"
	green  style = "32"
	yellow style = "33"
	red    style = "31"
	faint  style = "2"
)

// line is a line of the screen.
type line struct {
	text string
	style
}

// Screen renders a view for a terminal with these dimensions: at most height lines, none wider than
// width.
func (v View) Screen(width, height int, colour bool) []string {
	lines := v.filesystemLines(width, true)
	if len(lines)+2*leastSection > height {
		lines = v.filesystemLines(width, false)
	}
	holders := section("HOLDS", "DEVICE", "WHO", v.holderLines())
	next := section("FREES", "KIND", "DELETED FIRST, WHY, FOR WHICH DISK", v.nextLines())
	// Each section gets half of the remaining lines, plus those that the other does not need; a
	// section without space for a row is left out.
	left := max(0, height-len(lines))
	first := max(left-left/2, left-len(next))
	if left < 2*leastSection {
		first = left
	}
	add := func(section []line, most int) {
		if most >= leastSection {
			lines = append(lines, section[:min(len(section), most)]...)
		}
	}
	add(holders, first)
	add(next, height-len(lines))

	out := make([]string, 0, height)
	for _, l := range lines[:min(len(lines), height)] {
		text := clip(l.text, width)
		if colour && l.style != plain && text != "" {
			text = "\x1b[" + string(l.style) + "m" + text + "\x1b[0m"
		}
		out = append(out, text)
	}
	return out
}

// leastSection is an empty line, a title and one row.
const leastSection = 3

// shownProblems is how many problems a screen lists: filesystems matter more.
const shownProblems = 3

// filesystemLines are the lines above the sections; pods adds which pods would be evicted first on
// each filesystem.
func (v View) filesystemLines(width int, pods bool) []line {
	out := v.top()
	for _, f := range v.Filesystems {
		out = append(out, f.lines(width)...)
		if next := f.nextPods(); pods && next != "" {
			out = append(out, line{"  " + next, plain})
		}
	}
	return out
}

// shownPods is how many pods a line names.
const shownPods = 3

// nextPods is a line with the pods that would be evicted first; empty while unknown.
func (f Filesystem) nextPods() string {
	if f.Next == nil || f.Next.NoVictim == "" && len(f.Next.Pods) == 0 {
		return ""
	}
	if f.Next.NoVictim != "" {
		return "no pod would be evicted: " + termtext.Name(f.Next.NoVictim)
	}
	pods := f.Next.Pods[:min(len(f.Next.Pods), shownPods)]
	names := make([]string, len(pods))
	for i, p := range pods {
		names[i] = fmt.Sprintf("%s (%s)", p, used(f.Next.Signal, p))
	}
	if more := f.Next.Count - len(pods); more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}
	if f.Next.OnlyIfCause {
		return "eviction order, if they cause a shortage: " + strings.Join(names, ", ")
	}
	return "eviction order: " + strings.Join(names, ", ")
}

func used(s engine.Signal, p view.NextPod) string {
	switch {
	case p.Used == nil:
		return "no figures"
	case s.Resource() == engine.Inodes:
		return fmt.Sprintf("%d inodes", *p.Used)
	default:
		return termtext.Bytes(clamp.Uint64(*p.Used))
	}
}

func (v View) top() (out []line) {
	head := fmt.Sprintf("cleave %s  mode %s  layout %s  %s", v.Version, v.Mode, v.Layout, v.At.UTC().Format("15:04:05 UTC"))
	if v.headline != "" {
		head += "  " + v.headline
	}
	out = append(out, line{head, bold})
	for _, text := range v.Verdict {
		out = append(out, line{termtext.Text(text), plain})
	}
	for _, p := range v.Problems[:min(len(v.Problems), shownProblems)] {
		out = append(out, line{"! " + termtext.Name(p), red})
	}
	if more := len(v.Problems) - shownProblems; more > 0 {
		out = append(out, line{fmt.Sprintf("! and %d more problems (`cleave status`)", more), red})
	}
	if len(v.Leaving) > 0 {
		out = append(out, line{fmt.Sprintf("pods being evicted: %d", len(v.Leaving)), yellow})
	}
	return append(out, line{})
}

// lines are the lines of a filesystem: its description, a bar for bytes, one for inodes if that is
// not green or fuller than the one for bytes, and its thresholds.
func (f Filesystem) lines(width int) (out []line) {
	stuck := ""
	if f.Stuck {
		stuck = "DOES NOT ANSWER, was: "
	}
	out = append(out, line{fmt.Sprintf("%s  %s%s of %s used, %s available  %s %s on %s", view.RoleNames(f.Roles), stuck,
		termtext.Bytes(f.UsedBytes), termtext.Bytes(f.CapacityBytes), termtext.Bytes(f.AvailableBytes), f.Device, f.Type, termtext.Name(f.Mountpoint)), bold})
	out = append(out, f.bar("space ", width, f.CapacityBytes, f.UsedBytes, f.AvailableBytes, engine.EphemeralStorage))
	if f.InodesTotal != nil && f.InodesFree != nil {
		total, free := *f.InodesTotal, min(*f.InodesFree, *f.InodesTotal)
		if b := f.bar("inodes", width, total, total-free, free, engine.Inodes); b.style != green || share(total-free, total) > share(f.CapacityBytes-min(f.AvailableBytes, f.CapacityBytes), f.CapacityBytes) {
			out = append(out, b)
		}
	}
	if marks := f.marks(); marks != "" {
		out = append(out, line{"  " + marks, faint})
	}
	return out
}

// marks are the thresholds for bytes, and those for inodes that are met or will be; met ones come
// first.
func (f Filesystem) marks() string {
	rank := func(m assessment.Mark) int {
		switch {
		case m.Met:
			return 0
		case m.InSeconds != nil:
			return 1
		default:
			return 2
		}
	}
	var out []string
	for _, m := range slices.SortedStableFunc(slices.Values(f.Marks), func(a, b assessment.Mark) int { return cmp.Compare(rank(a), rank(b)) }) {
		amount := termtext.Bytes(m.Least)
		if m.Inodes() {
			if !m.Met && m.InSeconds == nil {
				continue
			}
			amount = fmt.Sprint(m.Least)
		}
		text := explain.Rounded(m.Text)
		if strings.Contains(text, "%") {
			text += " (" + amount + ")"
		}
		switch {
		case m.Met:
			text += " MET"
		case m.InSeconds != nil:
			text += " in " + time.Duration(*m.InSeconds*float64(time.Second)).Round(time.Second).String()
		}
		out = append(out, text)
	}
	return strings.Join(out, "; ")
}

// bar draws the used (#), reserved (~) and available (.) parts of a capacity, with thresholds at
// the place where the bar reaches them: | for one that acts at once, : for one with a grace period.
func (f Filesystem) bar(name string, width int, capacity, used, available uint64, what engine.Resource) line {
	const around = len("  space  [] 100%")
	cells := min(max(width-around, 10), 160)
	taken := capacity - min(available, capacity)
	bar := []byte(strings.Repeat(".", cells))
	for i := range bar[:cellsOf(taken, capacity, cells)] {
		bar[i] = '~'
	}
	for i := range bar[:min(cellsOf(used, capacity, cells), cellsOf(taken, capacity, cells))] {
		bar[i] = '#'
	}
	s := green
	for _, m := range f.Marks {
		if m.Signal.Resource() != what {
			continue
		}
		at := min(cellsOf(capacity-min(m.Least, capacity), capacity, cells), cells-1)
		if m.GraceSeconds == 0 {
			bar[at] = '|'
		} else if bar[at] != '|' {
			bar[at] = ':'
		}
		switch {
		case m.Met && m.GraceSeconds == 0:
			s = red
		case (m.Met || m.InSeconds != nil) && s == green:
			s = yellow
		}
	}
	return line{fmt.Sprintf("  %s [%s] %3d%%", name, bar, int(100*share(taken, capacity))), s}
}

// share is n as a fraction of a capacity, 0 without one.
func share(n, capacity uint64) float64 {
	if capacity == 0 {
		return 0
	}
	return float64(n) / float64(capacity)
}

// cellsOf is how many cells of a bar n takes. Only the full capacity fills all cells.
func cellsOf(n, capacity uint64, cells int) int {
	return min(int(share(n, capacity)*float64(cells)), cells)
}

// section is a table with an empty line above it; columns are as wide as their contents.
func section(first, second, third string, rows [][3]string) []line {
	out := []line{{}, {fmt.Sprintf("%9s  %-15s  %s", first, second, third), bold}}
	for _, r := range rows {
		out = append(out, line{fmt.Sprintf("%9s  %-15s  %s", r[0], r[1], r[2]), plain})
	}
	return out
}

func (v View) holderLines() (out [][3]string) {
	where := map[string]string{}
	for _, f := range v.Filesystems {
		where[f.Device] = f.Device + " " + string(f.Roles[0])
	}
	for _, h := range v.Holders {
		amount := termtext.Bytes(h.Bytes)
		if h.AtLeast {
			amount = ">=" + amount
		}
		switch h.Kind { // JSON has the released names
		case notAttributed:
			h.Kind = node.HolderNone
			if h.Unmeasured {
				h.Kind = view.Unmeasured
			}
		case string(owners.Unknown):
			h.Kind = "folder of no pod"
		}
		out = append(out, [3]string{amount, cmp.Or(where[h.Device], h.Device), strings.TrimSpace(h.Kind + " " + termtext.Name(h.Name))})
	}
	if len(out) == 0 {
		out = append(out, [3]string{"-", "", "no known pod or file"})
	}
	return out
}

func (v View) nextLines() (out [][3]string) {
	for _, c := range v.Next {
		amount := "unknown"
		if c.ExpectedBytes != nil {
			amount = termtext.Bytes(clamp.Uint64(*c.ExpectedBytes))
		}
		signals := make([]string, len(c.Signals))
		for i, s := range c.Signals {
			signals[i], _ = strings.CutSuffix(string(s), ".available")
		}
		out = append(out, [3]string{amount, string(c.Kind), fmt.Sprintf("%s  %s  %s", termtext.Name(cmp.Or(c.Name, c.ID)), record.Item{Rule: c.Rule}.Reason(), strings.Join(signals, ", "))})
	}
	switch {
	case len(out) > 0:
	case v.planFailed:
		out = append(out, [3]string{"-", "", "not known: `cleave plan` says why"})
	case !v.Reclaims:
		out = append(out, [3]string{"-", "", "nothing: this cleave does not reclaim (reclaim.enabled)"})
	default:
		out = append(out, [3]string{"-", "", "nothing that cleave could delete"})
	}
	return out
}

// podLines are for text output, which has room for the reasons.
func (v View) podLines() (out [][3]string) {
	for _, f := range v.Filesystems {
		if f.Next == nil {
			continue
		}
		device := f.Device + " " + string(f.Roles[0])
		if f.Next.NoVictim != "" {
			out = append(out, [3]string{"-", device, "none: " + termtext.Name(f.Next.NoVictim)})
			continue
		}
		if f.Next.OnlyIfCause && len(f.Next.Pods) > 0 {
			out = append(out, [3]string{"-", device, "none, unless it causes a shortage; the order is:"})
		}
		for _, p := range f.Next.Pods[:min(len(f.Next.Pods), shownPods)] {
			out = append(out, [3]string{used(f.Next.Signal, p), device, p.String() + "  " + termtext.Name(p.Why)})
		}
	}
	if len(out) == 0 {
		out = append(out, [3]string{"-", "", "none, as far as is known"})
	}
	return out
}

// clip cuts a line at the width of the screen.
func clip(text string, width int) string {
	columns := 0
	for i, r := range text {
		wide := 1
		if r >= 0x1100 { // double-width characters begin here; cutting too early is better than a second line
			wide = 2
		}
		if columns+wide > width {
			if i == 0 {
				return ""
			}
			_, last := utf8.DecodeLastRuneInString(text[:i])
			return text[:i-last] + ">"
		}
		columns += wide
	}
	return text
}

// listed is how many holders and candidates the text output lists.
const listed = 20

// WriteText prints a view as tables, for output that is not a terminal.
func (v View) WriteText(w io.Writer, _ time.Time) error {
	out := termtext.NewWriter(w)
	for _, l := range v.top() {
		out.Printf("%s\n", l.text)
	}
	table, flush := out.Table()
	row := func(columns ...string) { table.Printf("%s\n", strings.Join(columns, "\t")) }
	row("DEVICE", "CAPACITY", "USED", "AVAILABLE", "INODES FREE", "ROLES", "MOUNTED ON")
	for _, f := range v.Filesystems {
		inodes := "no limit"
		if f.InodesFree != nil {
			inodes = fmt.Sprint(*f.InodesFree)
		}
		roles := view.RoleNames(f.Roles)
		if f.Stuck {
			roles += " (does not answer)"
		}
		row(f.Device, termtext.Bytes(f.CapacityBytes), termtext.Bytes(f.UsedBytes), termtext.Bytes(f.AvailableBytes), inodes, roles, termtext.Name(f.Mountpoint))
	}
	row()
	row("THRESHOLD", "AT", "DEVICE", "STATE")
	for _, f := range v.Filesystems {
		for _, m := range f.Marks {
			least, state := termtext.Bytes(m.Least), "-"
			if m.Inodes() {
				least = fmt.Sprint(m.Least)
			}
			switch {
			case m.Met:
				state = "met"
			case m.InSeconds != nil:
				state = "in " + time.Duration(*m.InSeconds*float64(time.Second)).Round(time.Second).String()
			}
			row(explain.Rounded(m.Text), least, f.Device, state)
		}
	}
	list := func(title [3]string, rows [][3]string) {
		row()
		row(title[:]...)
		for _, r := range rows {
			row(r[:]...)
		}
	}
	list([3]string{"HOLDS", "DEVICE", "WHO"}, cut(v.holderLines()))
	list([3]string{"FREES", "KIND", "DELETED FIRST, WHY, FOR WHICH DISK"}, cut(v.nextLines()))
	list([3]string{"HAS", "DEVICE", "EVICTED FIRST, WHY"}, v.podLines())
	flush()
	return out.Err()
}

func cut(rows [][3]string) [][3]string { return rows[:min(len(rows), listed)] }
