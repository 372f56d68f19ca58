package install

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// Warnings returns the notes of a plan that must not be missed, as lines.
func Warnings(p install.Plan) (text string) {
	for _, note := range p.Notes {
		if strings.HasPrefix(note, Warning) {
			text += note + ".\n"
		}
	}
	return text
}

// Summarize writes what a person has to know of a plan: warnings, what moves where, what restarts, and whose files change.
func (i *Installer) Summarize(ctx context.Context, w io.Writer, p install.Plan) error {
	var b strings.Builder
	b.WriteString(Warnings(p))
	row := func(label string, lines ...string) {
		for _, line := range lines {
			fmt.Fprintf(&b, "%-9s %s\n", label, line)
			label = ""
		}
	}
	row("Moves", i.moves(p.Steps)...)
	row("Restarts", i.restarted(ctx, p.Steps))
	row("Changes", changedFiles(p.Steps)...)
	for _, note := range p.Notes {
		if !strings.HasPrefix(note, Warning) {
			fmt.Fprintf(&b, "Note: %s.\n", note)
		}
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// moves are the titles of the steps that copy, move or delete data.
func (i *Installer) moves(steps []transaction.Step) (titles []string) {
	for _, s := range steps {
		if len(s.Do) == 0 || s.Do[0].Verb != install.VerbDisks && s.Do[0].Verb != install.VerbRelease {
			continue
		}
		if i.offline == nil || slices.Contains(s.Do[0].Args, install.DisksUse) {
			titles = append(titles, s.Title)
		}
	}
	return titles
}

// restarted names the services that steps restart.
func (i *Installer) restarted(ctx context.Context, steps []transaction.Step) string {
	var names []string
	add := func(name string, restarts func(transaction.Action) bool) {
		if slices.ContainsFunc(steps, func(s transaction.Step) bool { return slices.ContainsFunc(s.Do, restarts) }) {
			names = append(names, name)
		}
	}
	if i.offline == nil {
		add("containerd", func(a transaction.Action) bool { return a.Verb == install.VerbRestart && a.Args[0] == containerdUnit })
		add("the kubelet", func(a transaction.Action) bool { return i.node.restartsKubelet(ctx, a) })
	}
	switch {
	case len(names) == 0:
		return "neither containerd nor the kubelet"
	case i.node.restarts != nil:
		return strings.Join(names, " and ")
	}
	return strings.Join(names, " and ") + "; containers keep running"
}

// changedFiles names the files of other programs, and counts cleave's own.
func changedFiles(steps []transaction.Step) (lines []string) {
	own := 0
	for _, s := range steps {
		switch {
		case s.Edit == nil:
		case strings.HasPrefix(s.Edit.Path, systemd.AdminDir+"/cleave"), filepath.Dir(s.Edit.Path) == filepath.Dir(config.DefaultPath):
			own++
		default:
			lines = append(lines, s.Edit.Path)
		}
	}
	if own > 0 {
		lines = append(lines, fmt.Sprintf("%d of cleave's own files", own))
	}
	return lines
}

// Where says what is where on a running node, and who watches it. It is empty if that is unknown.
func (i *Installer) Where(ctx context.Context) string {
	if i.offline != nil {
		return ""
	}
	has, err := i.present()
	if err != nil {
		return ""
	}
	images, layers := i.folders(ctx, has)
	var b strings.Builder
	for _, row := range [][2]string{{"Images", images}, {"Writable layers", layers}, {"emptyDirs", i.cfg.Filesystems.NodeFS}} {
		if place, err := fsstats.NewProber().Locate(row[1]); row[1] != "" && err == nil {
			f := place.Filesystem
			fmt.Fprintf(&b, "%-16s %s, on %s with %s free\n", row[0], row[1], f.Source, termtext.Bytes(f.AvailableBytes))
		}
	}
	switch {
	case !has.installed:
		b.WriteString("The node runs without cleave.\n")
	case has.layout == nil || !has.layout.Split():
		fmt.Fprintf(&b, "cleave runs in mode %s.\n", has.mode())
	case has.mode() == config.ModeCRIO:
		b.WriteString("cleave runs in mode crio: the kubelet watches both disks.\n")
	default:
		fmt.Fprintf(&b, "cleave runs in mode %s: the kubelet watches the disks that pods write to, and cleave deletes unused images.\n", has.mode())
	}
	return b.String()
}

// folders returns where images and writable layers are; empty if that is unknown.
func (i *Installer) folders(ctx context.Context, has present) (images, layers string) {
	switch l := has.layout; {
	case l != nil && l.Split():
		return l.Images.Folder, l.Containers.Folder
	case l != nil:
		return l.Images.Folder, l.Images.Folder
	case has.splitDropIn != "":
		return i.cfg.Snapshotter.ImageRoot, i.cfg.Snapshotter.ContainerRoot
	}
	places, err := i.node.containerdPlaces(ctx, ctdconfig.Target{})
	if err != nil || places.Snapshotter != "overlayfs" || places.OverlayRoot != "" {
		return "", ""
	}
	return places.Root, places.Root
}
