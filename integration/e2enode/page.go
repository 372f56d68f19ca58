package e2enode

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// The files in the checkout.
const (
	recordFile = "integration/e2enode/outcomes.jsonl"
	pageFile   = "docs/compatibility.md"
)

// heading begins the last section of the page.
const heading = "\n## Kubernetes' own node tests\n"

const introduction = heading +
	"\n" +
	"`make test-e2e-node` runs Kubernetes' `test/e2e_node`, unmodified, and writes this section. A node is a container of systemd-nspawn\n" +
	"with loop devices for disks, on which `cleave install` has run.\n" +
	"\n" +
	"| setup | node |\n" +
	"| --- | --- |\n" +
	"| `crio` | mode `crio` with the split snapshotter: images on one disk, all else on another |\n" +
	"| `cri` | cleave's defaults: mode `cri`, overlayfs, one disk |\n" +
	"| `crio-evict`, `cri-evict` | the same with `reclaim.enabled` and `reclaim.evict` |\n" +
	"\n"

const legend = "\n" +
	"A dash means that the spec needs the other number of disks. An empty cell is left out to save time.\n"

const closing = "\n" +
	"With reclaim, a spec that waits for DiskPressure is a race: cleave tries to end a shortage before the kubelet sees it.\n" +
	"The pods run busybox, and every other image is a layer of empty files. `fallocate` stands in for `dd`, at 9 MiB or 500 files a second,\n" +
	"so disks fill up but are never busy.\n"

// section is this suite's part of docs/compatibility.md.
func section(r record) string {
	var b strings.Builder
	b.WriteString(introduction)
	b.WriteString("| spec |")
	for _, s := range setups() {
		fmt.Fprintf(&b, " `%s` |", s.name)
	}
	b.WriteString("\n|" + strings.Repeat(" --- |", 1+len(setups())) + "\n")
	var notes []string
	for _, p := range specs() {
		fmt.Fprintf(&b, "| %s |", p.name)
		for _, s := range setups() {
			text, note := verdict(r, s, p)
			if note != "" {
				if !slices.Contains(notes, note) {
					notes = append(notes, note)
				}
				text += fmt.Sprintf(" (%d)", slices.Index(notes, note)+1)
			}
			fmt.Fprintf(&b, " %s |", text)
		}
		b.WriteString("\n")
	}
	b.WriteString(legend)
	if len(notes) > 0 {
		b.WriteString("\n")
	}
	for i, note := range notes {
		fmt.Fprintf(&b, "%d. %s\n", i+1, strings.ReplaceAll(note, "\n", "\n   "))
	}
	fmt.Fprintf(&b, "\nRun with %s.\n", strings.Join(r.versions(), "; "))
	b.WriteString(closing)
	return b.String()
}

// verdict is the text of a cell, and its footnote if it has one.
func verdict(r record, s setup, p spec) (text, note string) {
	o, ran := r[key{s.name, p.name}]
	c, _ := expected(s.name, p.name)
	switch {
	case !p.fits(s):
		return "–", ""
	case !p.runsOn(s):
		return "", ""
	case !ran:
		return "not run", ""
	case o.State == passed:
		return passed, ""
	case surprise(o) == nil:
		return "fails", c.why
	}
	return "**" + o.State + "**", "`" + strings.ReplaceAll(o.Message, "`", "'") + "`"
}

// publish adds outcomes to the record of a checkout, and writes the page's section from it. All cells of the table have the
// same versions, so a run with other ones is published only if it has every cell.
func publish(checkout string, newer []outcome) error {
	r, err := readRecord(filepath.Join(checkout, recordFile))
	if err != nil {
		return err
	}
	for _, o := range newer {
		r[o.key] = o
	}
	if len(r.versions()) > 1 {
		return nil
	}
	lines, err := r.encode()
	if err != nil {
		return err
	}
	page, err := os.ReadFile(filepath.Join(checkout, pageFile))
	if err != nil {
		return fmt.Errorf("read the matrix's part of the page: %w", err)
	}
	others, _, _ := strings.Cut(string(page), heading)
	return errors.Join(
		os.WriteFile(filepath.Join(checkout, recordFile), lines, 0o644),
		os.WriteFile(filepath.Join(checkout, pageFile), []byte(others+section(r)), 0o644))
}
