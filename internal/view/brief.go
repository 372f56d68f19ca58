package view

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/ranking"
)

// WriteBrief prints the verdict, the disks, and what keeps cleave from knowing or doing its work. [Status.WriteText]
// prints everything.
func (s Status) WriteBrief(w io.Writer, now time.Time) error { return s.Brief(now).WriteText(w) }

// Brief is what [Status.WriteBrief] prints.
func (s Status) Brief(now time.Time) gateway.Report {
	var verdict Lines
	if s.Kubelet == nil && len(s.Filesystems) > 0 {
		verdict.addSentence("The running cleave is older than this command, and does not say which disk is short: upgrade it.")
	} else {
		s.addFindings(&verdict, now)
	}
	if len(s.Short) == 0 { // otherwise the verdict has both
		if commands := s.commandsAtRest(); len(commands) > 0 && len(s.Detect(now).Critical()) == 0 {
			verdict.addLook(commands)
		}
		s.addLast(&verdict, now)
	}
	s.addFix(&verdict)
	var rest strings.Builder
	out := termtext.NewWriter(&rest)
	s.Grew.write(out, now)
	s.writeDisks(out)
	s.writeReserved(out)
	s.NoProxy.write(out)
	for i, trouble := range s.troubles(now) {
		out.Printf("%s! %s\n", "\n"[min(i, 1):], trouble)
	}
	return gateway.Report{Verdict: verdict, Rest: rest.String()}
}

// commandsAtRest are the next commands if no disk is short: for one that is filling, or else for the fullest.
func (s Status) commandsAtRest() []string {
	all := worded(s.Assessment)
	if len(all) == 0 || s.Direct == nil {
		return nil
	}
	r := all[max(0, slices.IndexFunc(all, func(r Disk) bool { return r.writers() != "" }))]
	if slices.ContainsFunc(s.Described(), func(d Disk) bool { return d.Device == r.Device }) {
		return nil // the verdict has them
	}
	commands := s.commands(r, s.Filesystem(r.Device), s.Named(r))
	if s.noRuntime() {
		return commands
	}
	return append(commands, "cleave doctor")
}

// writeDisks prints a line for each filesystem.
func (s Status) writeDisks(out *termtext.Writer) {
	if len(s.Filesystems) == 0 {
		return
	}
	out.Printf("\n")
	tw, flush := out.Table()
	defer flush()
	tw.Printf("DISK\tMOUNTED ON\tSIZE\tUSED\tFREE\tINODES\tLARGEST\n")
	for _, f := range s.ByUrgency() {
		inodes := "-"
		if used, ok := f.InodesUsed(); ok && *f.InodesTotal > 0 {
			inodes = fmt.Sprintf("%.0f%%", 100*float64(used)/float64(*f.InodesTotal))
		}
		tw.Printf("%s\t%s\t%s\t%s\t%s\t%s\t%s\n", termtext.Name(cmp.Or(f.Source, f.Device.String())), termtext.Name(cmp.Or(f.Top, f.Mountpoint)),
			termtext.Bytes(f.CapacityBytes), termtext.Bytes(f.UsedBytes), termtext.Bytes(f.AvailableBytes), inodes, s.largestOn(f))
	}
}

// largestOn names the holders that have most of a filesystem, and the largest pod in any case.
func (s Status) largestOn(f FilesystemStatus) string {
	by, owners := s.Measure(f.Device.String()), s.Owners()
	all := ranking.Holders(by.Disk, owners)
	pod := slices.IndexFunc(all, func(h node.Holder) bool { return h.UID != "" || len(s.GroupOf(h).Pods) > 0 })
	var names []string
	for i, h := range all {
		if i < ranking.MostNamed && by.amountOf(h) >= by.amountOf(all[0])/100 || i == pod {
			name := s.nameOf(h) + " "
			if h.AtLeast {
				name += "≥ "
			}
			names = append(names, name+by.Format(by.amountOf(h))+s.unused(by, h))
		}
	}
	return cmp.Or(strings.Join(names, ", "), "-")
}

// nameOf is [node.Holder.Label] as the verdict prints it.
func (s Status) nameOf(h node.Holder) string {
	if s.dockersImages(h.Name) {
		return "Docker's images"
	}
	return shortIDs(h.Label())
}

// troubles are the problems, and what else an operator has to know of the running cleave.
func (s Status) troubles(now time.Time) []string {
	out := s.faults(now)
	if s.InPlaceOf != nil {
		out = append(out, s.InPlaceOf.faults()...)
	}
	if s.Logs != nil && s.Logs.Remedy != "" {
		out = append(out, "Logs: "+s.Logs.Text)
	}
	if s.CRIO != nil {
		for _, p := range s.CRIO.Problems {
			out = append(out, "Kubelet: "+p)
		}
		if n := len(s.CRIO.Unmeasured); n > 0 {
			out = append(out, fmt.Sprintf("%d containers are not measured by the kubelet until they are recreated", n))
		}
	}
	return out
}

// faults are the troubles that have no section of their own in the long form.
func (s Status) faults(now time.Time) []string {
	out := slices.Concat(s.Problems(now), s.restartWarning(), s.NoProxy.faults())
	if s.Reclaim != nil {
		out = append(out, s.Reclaim.faults()...)
	}
	for _, f := range s.Proxy.Fallbacks {
		out = append(out, fmt.Sprintf("%d corrections of %s failed (%s)", f.Count, f.Method, f.Reason))
	}
	if s.Limits != nil && s.Limits.Problem != "" {
		out = append(out, "Limits of writable layers: "+s.Limits.Problem)
	}
	for _, r := range s.Roles {
		if r.Note != "" {
			out = append(out, fmt.Sprintf("%s: %s", r.Role, r.Note))
		}
	}
	return out
}

// Unowned is the usage without an owner on the disks of the kubelet and of containerd; 0 while some is not measured.
func (s Status) Unowned() (bytes uint64) {
	for _, f := range s.Filesystems {
		if f.Unmeasured > 0 || s.Partial() {
			return 0
		}
		if len(f.Roles) > 0 && !f.Roles[0].Further() {
			bytes += clamp.Uint64(f.UnattributedBytes)
		}
	}
	return bytes
}
