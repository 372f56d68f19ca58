package detect

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/podstart"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// The words and steps that several detectors share.

const (
	// noPodStarts begins the summary of a finding that concerns every pod.
	noPodStarts = "no pod can start: "
	// thoughNotShort ends a headline.
	thoughNotShort = ", though no known disk is below its threshold now."
	// mostQuoted is how many characters of an error are shown.
	mostQuoted = 400
)

// stop returns a finding that keeps every pod from starting.
func stop(state, why string) finding.Finding {
	return finding.Finding{Severity: finding.Critical, Label: "STOP", State: state, Summary: noPodStarts + why}
}

// quote makes one printable line of an error. A long one loses its middle: the cause is at the end.
func quote(text string) string {
	line := []rune(termtext.Text(strings.Join(strings.Fields(termtext.WithoutRPC(text)), " ")))
	if len(line) > mostQuoted {
		return string(line[:mostQuoted/3]) + " … " + string(line[len(line)-2*mostQuoted/3:])
	}
	return string(line)
}

// said returns the evidence that is an error of a program; none if the error is empty.
func said(who, text string) []string {
	if text == "" {
		return nil
	}
	return []string{who + ": " + quote(text)}
}

// symptoms returns the newest errors of the runtime, the kubelet and the pods, for a finding that hides theirs.
func (h Health) symptoms() []string {
	if h.Runtime.Down != "" {
		return append([]string{h.Runtime.Name + " " + h.Runtime.Down}, said("its last error", h.Runtime.Error)...)
	}
	if h.Kubelet.Down != "" {
		return append([]string{"the kubelet " + h.Kubelet.Down}, said("its last error", h.Kubelet.Error)...)
	}
	for _, wait := range h.failing() {
		return said(termtext.Name(wait.Pod), wait.Error)
	}
	return nil
}

// failing returns the pods that have an error which may be the node's, the newest first.
func (h Health) failing() []podstart.Wait {
	return h.waitingFor(podstart.Storage, podstart.Store, podstart.Image, podstart.SandboxImage, podstart.Unknown)
}

// waitingFor returns the pods that wait for one of some causes, the newest first.
func (h Health) waitingFor(causes ...podstart.Cause) (waits []podstart.Wait) {
	for _, wait := range h.Waiting {
		if slices.Contains(causes, wait.Cause()) {
			waits = append(waits, wait)
		}
	}
	slices.SortStableFunc(waits, func(a, b podstart.Wait) int { return b.Since.Compare(a.Since) })
	return waits
}

func (d DiskFault) name() string {
	return termtext.Name(d.Source + " on " + d.Mountpoint)
}

// broken returns the finding for a disk that takes no writes. how continues the disk's name.
func (h Health) broken(d DiskFault, state, how string) finding.Finding {
	f := finding.Finding{Severity: finding.Error, Label: "BROKEN", State: state, Summary: "pods can't write to " + d.name() + ": it " + how}
	f.Headline = "A disk is broken, and pods can't start or write on it."
	f.Evidence = said("the kernel", d.KernelLog)
	if d.Essential {
		f = stop(state, d.name()+" "+how)
		f.Broken = true
		f.Evidence = append(said("the kernel", d.KernelLog), h.symptoms()...)
	}
	f.Device = d.Device
	return f
}

// cordon is the step that keeps new pods from a node on which they would fail.
func (h Health) cordon() finding.Step {
	return finding.Step{
		Command: "kubectl cordon " + shell.Quote(cmp.Or(h.Node, "NODE")), Risk: finding.Safe,
		Text: "keeps new pods away; `kubectl drain` moves those that run here",
	}
}

func (d DiskFault) kernelLogStep() finding.Step {
	return finding.Step{
		Device: d.Device, Command: "dmesg --level=emerg,alert,crit,err,warn | tail -30", Risk: finding.Ask,
		Text: "shows the cause: if the device itself fails, copy what you need, and replace the disk or the node",
	}
}

// repairSteps end a filesystem's errors. Only an unmounted filesystem can be checked.
func (h Health) repairSteps(d DiskFault) []finding.Step {
	check := "fsck -f"
	switch d.Type {
	case "xfs":
		check = "xfs_repair"
	case "btrfs":
		check = "btrfs check"
	}
	check = "`" + check + " " + shell.Quote(d.Source) + "`"
	if !d.Essential && d.Mountpoint != "/" {
		return []finding.Step{d.kernelLogStep(), {
			Device: d.Device, Risk: finding.Disruptive,
			Text: "stop the pods that use " + termtext.Name(d.Mountpoint) + ", unmount it, run " + check + ", and mount it again",
		}}
	}
	return []finding.Step{h.cordon(), d.kernelLogStep(), {
		Device: d.Device, Command: "systemctl reboot", Risk: finding.Disruptive,
		Text: "mounts it anew, and restarts all pods. If the fault returns, run " + check + " while it is unmounted, or replace the node",
	}}
}

// resetStore is the last resort for a store that containerd can't use. The reboot ends the containers that it would not know.
func (r Runtime) resetStore(now time.Time) finding.Step {
	aside := "damaged-" + now.UTC().Format("20060102-1504")
	directory := shell.Quote(path.Join(r.Root, aside))
	move := "mkdir " + directory + " && mv " + shell.Quote(r.Root) + "/io.containerd.* " + directory
	what := "puts containerd's data aside"
	if len(r.Records) > 0 {
		what = "gives up containerd's data" // on the disks of cleave's install, the next start deletes the rest
		var quoted []string
		for _, record := range r.Records {
			quoted = append(quoted, shell.Quote(record))
		}
		move = "for f in " + strings.Join(quoted, " ") + `; do mv "$f" "$f.` + aside + `"; done`
	}
	return finding.Step{
		Command: r.stopCommand() + " && " + move + " && systemctl reboot",
		Risk:    finding.Disruptive,
		Text: what + ", also that of other tools: containers start anew and images are pulled again; volumes stay. " +
			"Import again the images that no registry has, such as a preloaded sandbox image",
	}
}

// lastResort is [Runtime.resetStore] after a step that loses less.
func (r Runtime) lastResort(now time.Time) finding.Step {
	step := r.resetStore(now)
	step.Text = "if nothing else helps: " + step.Text
	return step
}

// units are the kubelet's and the runtime's, each once.
func (r Runtime) units() string {
	if r.Unit == "" || r.Unit == "containerd" {
		return "kubelet containerd"
	}
	return r.Unit // a distribution's one service has both
}

func (r Runtime) stopCommand() string { return "systemctl stop " + r.units() }

// journalStep shows the end of a unit's log.
func journalStep(unit string) finding.Step {
	return finding.Step{Command: "journalctl -u " + shell.Quote(unit) + " -n 50 --no-pager", Risk: finding.Ask, Text: "shows its last errors"}
}

// firstFew lists some names, and counts the rest.
func firstFew(names []string) string {
	const few = 3
	if len(names) <= few {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s, %d more", strings.Join(names[:few], ", "), len(names)-few)
}
