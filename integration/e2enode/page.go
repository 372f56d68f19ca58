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
	"Written by `make test-e2e-node` from its last run; not to be edited. The tests are Kubernetes' `test/e2e_node`, unmodified, with the\n" +
	"kubelet of the same version. A node is a container of systemd-nspawn with loop devices for disks, on which `cleave install` has run.\n" +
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
	"With reclaim, a spec that waits for DiskPressure is a race, because cleave tries to end a shortage before the kubelet sees it. Where it\n" +
	"does, the spec fails. On a host too busy for that the kubelet acts first, and the spec may pass.\n" +
	"\n" +
	"The nodes reach no registry, so the images are made on the spot: the pods run busybox, and every other image is a layer of empty files.\n" +
	"Writing is made cheap, so that a dozen nodes can share two cores. Where a spec fills a disk with `dd`, the same blocks are taken by\n" +
	"`fallocate`. Pods do that at the pace of an idle machine: 9 MiB or 500 files a second. Disks therefore fill up, but are never busy.\n" +
	"\n" +
	"`make test-e2e-node SETUPS=crio,cri SPECS=Eviction` runs a part. `SETUPS=containerd` runs without cleave, for comparison. The run fails\n" +
	"if a spec ends otherwise than listed here, also if it passes.\n"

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
	runs := r.runs()
	for _, p := range specs() {
		fmt.Fprintf(&b, "| %s |", p.name)
		for _, s := range setups() {
			text, note := verdict(r, s, p)
			if o, ran := r[key{s.name, p.name}]; ran && p.runsOn(s) {
				text += mark(slices.Index(runs, o.With))
			}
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
	for i, with := range runs {
		if i == 0 {
			fmt.Fprintf(&b, "\nRun with %s.\n", with)
		} else {
			fmt.Fprintf(&b, "Cells marked %s had %s instead.\n", mark(i), difference(runs[0], with))
		}
	}
	b.WriteString(closing)
	return b.String()
}

// mark tells the cells of one run from those of the others. The first run has none.
func mark(run int) string { return strings.Repeat("†", run) }

// difference names the versions in with that usual does not have. Both are an outcome's With.
func difference(usual, with string) string {
	versions := strings.NewReplacer(", on ", ", ", ", with ", ", ", " and ", ", ")
	same := strings.Split(versions.Replace(usual), ", ")
	own := slices.DeleteFunc(strings.Split(versions.Replace(with), ", "), func(v string) bool { return slices.Contains(same, v) })
	return strings.Join(own, ", ")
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

// publish adds outcomes to the record of a checkout, and writes the page's section from it.
func publish(checkout string, newer []outcome) error {
	r, err := readRecord(filepath.Join(checkout, recordFile))
	if err != nil {
		return err
	}
	for _, o := range newer {
		r[o.key] = o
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
