package view

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/ranking"
)

// commands are the next ones to look further with.
func (s Status) commands(short Disk, f FilesystemStatus, holders []node.Holder) []string {
	return s.commandsFor(short, f, s.writerFirst(short, holders)...)
}

// commandsFor show more of the first two holders. There is at least one.
func (s Status) commandsFor(short Disk, f FilesystemStatus, holders ...node.Holder) (out []string) {
	add := func(command string) {
		if !slices.Contains(out, command) && len(out) < shownCommands {
			out = append(out, command)
		}
	}
	du := func(args ...string) {
		if path.IsAbs(args[0]) {
			args[0] = aboveIDs(args[0])
		}
		if short.Inodes {
			args = append(args, "--inodes")
		}
		for i, arg := range args {
			args[i] = shell.Quote(arg)
		}
		add("cleave du " + strings.Join(args, " "))
	}
	for _, h := range holders[:min(len(holders), 2)] {
		switch g := s.GroupOf(h); {
		case h.UID != "":
			du(h.Name, "-n", h.Namespace)
			if (s.Reclaim != nil || s.NextPods(f) != nil) && short.amountOf(Evictable(h)) > short.amountOf(h)/2 {
				add("cleave explain " + shell.Quote(h.Namespace+"/"+h.Name))
			}
		case len(g.Pods) > 0:
			if pods := slices.DeleteFunc(ranking.Holders(short.Disk, s.Holders), func(pod node.Holder) bool { return !slices.Contains(g.Pods, pod.UID) }); len(pods) > 0 {
				du(pods[0].Name, "-n", pods[0].Namespace)
			}
		case g.Data != nil && g.Data.Root == "": // it is not on this node
		case g.Data != nil && strings.HasPrefix(h.Name, g.Data.Name):
			du(g.Data.Root)
		case g.Data != nil: // several of one kind
			du(path.Dir(g.Data.Root))
		case h.Name == brokenPulls:
			add("cleave orphans")
		case h.Name == node.HolderImages:
			add("cleave images")
		case h.Name == node.HolderNone, h.Name == Unmeasured:
			du(cmp.Or(short.mainFolder(h), f.Top, f.Mountpoint))
		case len(h.Parts) > 0 && h.Parts[0].Class == node.ClassHostOpen:
			add("lsof +L1")
		case len(h.Parts) > 0 && h.Parts[0].Path != "":
			du(h.Parts[0].Path)
		case strings.HasPrefix(h.Name, "/"):
			du(h.Name)
		}
	}
	if len(out) == 0 {
		add("cleave top")
	}
	return out
}

// mainFolder is the folder that has most of a holder; empty if no folder has, or if files are named already.
func (d Disk) mainFolder(h node.Holder) string {
	if len(h.Largest) == 0 {
		return ""
	}
	k := h.Largest[0]
	if k.Inodes <= 1 || strings.ContainsAny(k.Path, "*…") || d.Pick(k.Bytes, k.Inodes) <= d.amountOf(h)/2 {
		return ""
	}
	return termtext.Unname(k.Path)
}
