package kubelet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/config/strict"
	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/internal/lib/shell"
)

// firstSplit is the first minor version to which a split may be reported (KSS-2).
const firstSplit = 32

// TooOldForSplit says that a kubelet is known to act on the wrong disk if a split is reported to it (KSS-2).
func (v Version) TooOldForSplit() bool { return v.Known() && !v.AtLeast(1, firstSplit) }

// crioSuffix is the text in the endpoint by which the kubelet recognizes CRI-O (KSS-1).
const crioSuffix = "run/crio/crio.sock"

// SeesContainerFS says whether the kubelet tells the disk of writable layers from that of images
// (LAY-1, LAY-2).
func (s Settings) SeesContainerFS() bool {
	fromCRI, _ := s.Gate(GateStatsFromCRI)
	return strings.HasSuffix(s.RuntimeEndpoint.Value, crioSuffix) && !fromCRI
}

// Found is the check that a kubelet was found, made from Find's results.
func Found(s Settings, err error) doctor.Result {
	var inFile *FileError
	switch {
	case errors.Is(err, ErrNotRunning):
		return doctor.Passed("no kubelet is running; its settings are not checked")
	case errors.Is(err, ErrSeveral):
		return doctor.Warned(err.Error(), "set the node's kubelet to cleave's socket; until then no kubelet settings are checked")
	case errors.Is(err, ErrOther):
		return doctor.Warned(err.Error(), "if that is this node's kubelet, set runtime.endpoint to its runtime; until then no kubelet settings are checked")
	case errors.Is(err, ErrGone):
		return doctor.Warned(err.Error(), "the kubelet is being restarted; run `cleave doctor` again")
	case errors.As(err, &inFile):
		return doctor.Warned(err.Error(), "correct the file: the kubelet will not start again with it")
	case errors.Is(err, errUntold):
		return doctor.Warned(err.Error(), "docs/kubelet.md says how they are found; until then cleave neither deletes nor evicts")
	case err != nil:
		return doctor.Warned(err.Error(), "run `cleave doctor` as root, in the host's PID namespace")
	}
	reason := fmt.Sprintf("process %d, %s, since %s", s.PID, s.Version, s.Started.Format("2006-01-02 15:04:05"))
	if s.Program != "" {
		reason = fmt.Sprintf("inside %s, %s", s.Program, reason)
	}
	if changed := s.ChangedSince(); len(changed) > 0 {
		return doctor.Warned(fmt.Sprintf("%s; %s changed since, so its running settings may differ", reason, strings.Join(changed, ", ")),
			"restart "+cmp.Or(string(s.Program), "the kubelet"))
	}
	if len(s.UnknownFlags) > 0 {
		reason += "; unknown flags: " + strings.Join(s.UnknownFlags, ", ")
	}
	return doctor.Passed("%s", reason)
}

// Checks are the checks for a kubelet that was found.
func Checks(s Settings, f Facts) []doctor.Check {
	check := func(name string, judge func(Settings, Facts) doctor.Result) doctor.Check {
		return doctor.Check{Name: name, Run: func(context.Context) doctor.Result { return judge(s, f) }}
	}
	return []doctor.Check{
		check("mode cri", ModeCRI),
		check("mode crio", ModeCRIO),
		check(ThresholdsCheck, Thresholds),
		check("disk of pod logs", PodLogs),
		check("kubeadm", Kubeadm),
		check("SELinux labels", Labels),
		check("next kubelet", Upgrade),
	}
}

// ModeCRI checks that the kubelet's calls reach cleave, and says how the kubelet interprets the
// answers.
func ModeCRI(s Settings, f Facts) doctor.Result {
	endpoint := SocketPath(s.RuntimeEndpoint.Value)
	images := SocketPath(s.EffectiveImageEndpoint())
	oneDisk := f.NodeFS != nil && f.ImageFS != nil && f.NodeFS.Device == f.ImageFS.Device
	switch {
	case s.Version.TooOldForSplit() && !oneDisk:
		reason := fmt.Sprintf("kubelet %s treats a split filesystem as an image filesystem and acts on the wrong disk (KSS-2)", s.Version)
		remedy := fmt.Sprintf("upgrade the kubelet to 1.%d or later, or use mode observe", firstSplit)
		if f.Mode != "cri" {
			return doctor.Passed("not in use, and would not work here: %s", reason)
		}
		return doctor.Failed(reason, remedy)
	case f.Mode != "cri":
		return doctor.Passed("possible here; cleave is configured for mode %s", f.Mode)
	case withoutVar(endpoint) != withoutVar(f.Socket):
		remedy := s.setRemedy("containerRuntimeEndpoint", "unix://"+f.Socket, s.RuntimeEndpoint.From) + " and restart the kubelet"
		switch {
		case f.NoInstall:
		case s.Program != "":
			remedy = "run `cleave install --redirect --yes`"
		default:
			remedy = "run `cleave install --yes`, or " + remedy
		}
		return doctor.Warned(fmt.Sprintf("the kubelet is connected to %s (%s), not to cleave: it gets no corrected figures", strict.Shown(s.RuntimeEndpoint.Value), s.RuntimeEndpoint.From), remedy)
	case withoutVar(images) != withoutVar(f.Socket):
		return doctor.Warned(fmt.Sprintf("imageServiceEndpoint is %s (%s): the kubelet gets image filesystem figures there, bypassing cleave", strict.Shown(s.ImageEndpoint.Value), s.ImageEndpoint.From),
			s.removeRemedy("imageServiceEndpoint", s.ImageEndpoint.From)+" and restart the kubelet")
	case !s.Version.Known():
		return doctor.Warned(fmt.Sprintf("the kubelet's version can't be read from its program; a version before 1.%d would treat a split filesystem as an image filesystem (KSS-2)", firstSplit),
			"check it with `kubelet --version`")
	}
	return doctor.Passed("the kubelet is connected to cleave (%s)", s.RuntimeEndpoint.From)
}

// ModeCRIO checks that mode crio works here, and says why if it does not.
func ModeCRIO(s Settings, f Facts) doctor.Result {
	var against, remedies []string
	no := func(remedy, format string, args ...any) {
		against = append(against, fmt.Sprintf(format, args...))
		if remedy != "" && !slices.Contains(remedies, remedy) {
			remedies = append(remedies, remedy)
		}
	}
	uses := strings.HasSuffix(s.RuntimeEndpoint.Value, crioSuffix)

	switch {
	case s.Program != "":
		no("", "not tested with a kubelet inside %s", s.Program)
	case s.Version.TooOldForSplit():
		no("upgrade the kubelet", "kubelet %s is older than 1.%d (KSS-2)", s.Version, firstSplit)
	case f.WrongSummary != "":
		no(f.WrongSummaryRemedy, "%s", f.WrongSummary)
	}
	fromCRI, _ := s.Gate(GateStatsFromCRI)
	if fromCRI {
		no(s.gateRemedy(GateStatsFromCRI, false), "the feature gate %s is on (%s), so that the kubelet does not use split figures (KSS-1)", GateStatsFromCRI, s.gateFrom(GateStatsFromCRI))
	}
	if separate, known := s.Gate(GateSeparateDiskGC); known && !separate {
		no(s.gateRemedy(GateSeparateDiskGC, true), "the feature gate %s is off (%s): with it off, a kubelet evicts nothing on a split filesystem (LAY-14)", GateSeparateDiskGC, s.gateFrom(GateSeparateDiskGC))
	}
	if !s.LocalStorageCapacityIsolation.Value {
		no(s.setRemedy("localStorageCapacityIsolation", "true", s.LocalStorageCapacityIsolation.From), "localStorageCapacityIsolation is false (%s): the kubelet then measures no disk (OBS-12)", s.LocalStorageCapacityIsolation.From)
	}
	if s.ImageEndpoint.Value != "" && withoutVar(SocketPath(s.ImageEndpoint.Value)) != withoutVar(crioSocket) {
		no(s.removeRemedy("imageServiceEndpoint", s.ImageEndpoint.From), "imageServiceEndpoint is %s (%s): the kubelet gets image filesystem figures there", strict.Shown(s.ImageEndpoint.Value), s.ImageEndpoint.From)
	}
	if f.WrongLayout != "" && f.Mode != "crio" { // otherwise the check of the layout fails
		no("", "%s", f.WrongLayout)
	}
	if len(f.RunsCRIO) > 0 {
		no("mode crio is for nodes without CRI-O", "a real CRI-O runs on this node (process %d)", f.RunsCRIO[0])
	}
	for _, socket := range f.Sockets {
		if socket.Path != crioSocket || socket.ofModeCRIO() || len(f.RunsCRIO) > 0 {
			continue
		}
		no(socket.remedy(), "%s is in use by %s", crioSocket, cmp.Or(socket.Owner, "an unknown process"))
	}
	if f.VarRunIsRun != nil && !*f.VarRunIsRun {
		no("make /var/run a link to /run", "/var/run is not /run: the kubelet asks %s about the storage and that can't be configured (KSS-4)", crioSocket)
	}
	if f.Mode == "crio" && !uses {
		no(s.setRemedy("containerRuntimeEndpoint", "unix:///"+crioSuffix, s.RuntimeEndpoint.From), "the kubelet's endpoint is %s (%s), which does not end in %s (KSS-1)", strict.Shown(s.RuntimeEndpoint.Value), s.RuntimeEndpoint.From, crioSuffix)
	}

	switch {
	case len(against) == 0 && f.Mode != "crio":
		return doctor.Passed("possible here; cleave is configured for mode %s", f.Mode)
	case len(against) == 0 && !s.Version.ProvedWithCRIO():
		return doctor.Passed("the kubelet takes cleave for CRI-O; its version is not among the tested ones (%s), so its summary has to show "+
			"that it sees the disks: `cleave status --all` has the result", ProvedRange())
	case len(against) == 0:
		return doctor.Passed("the kubelet takes cleave for CRI-O and gets its figures")
	case f.Mode == "crio":
		return doctor.Failed(strings.Join(against, "; "), remedy(remedies, "use mode cri"))
	case uses && fromCRI && len(f.RunsCRIO) == 0:
		// The mode was configured before an upgrade of the kubelet.
		return doctor.Failed(strings.Join(against, "; ")+"; but its endpoint ends in "+crioSuffix+", so it ranks pods for a split filesystem that it does not see (LAY-15)",
			remedy(remedies, "change the kubelet's endpoint in "+s.placeOf(s.RuntimeEndpoint.From)))
	}
	return doctor.Passed("not in use, and would not work here: %s", strings.Join(against, "; "))
}

// remedy says how to get a socket back for cleave.
func (s Socket) remedy() string {
	stop := "stop what listens on " + s.Path
	if !strings.HasSuffix(s.Owner, ".socket") {
		return stop
	}
	return stop + ": disable that unit and stop its service; if it has replaced cleave's socket, then reboot"
}

func remedy(list []string, otherwise string) string {
	if len(list) == 0 {
		return otherwise
	}
	return strings.Join(list, "; ") + "; or " + otherwise
}

// gateFrom is the origin of a gate's value.
func (s Settings) gateFrom(name string) Origin {
	for _, candidate := range []string{name, "AllBeta", "AllAlpha"} {
		if set, ok := s.FeatureGates.Entries[candidate]; ok {
			return set.From
		}
	}
	return standardOrigin
}

// ThresholdsCheck is the name of the check [Thresholds].
const ThresholdsCheck = "kubelet's thresholds"

// Thresholds reports disks that the kubelet does not watch, and thresholds that can't work.
func Thresholds(s Settings, f Facts) doctor.Result {
	var broken, doubtful []string
	var remedies []string
	correct := func(from Origin) {
		if remedy := "correct it in " + s.placeOf(from); len(remedies) < strict.MaxListed && !slices.Contains(remedies, remedy) {
			remedies = append(remedies, remedy)
		}
	}
	report := func(to *[]string, from Origin, format string, args ...any) {
		*to = append(*to, fmt.Sprintf(format, args...))
		correct(from)
	}
	if missing := unwatched(s, f); len(missing) > 0 {
		why := fmt.Sprintf("evictionHard (%s) replaces the kubelet's defaults (THR-15, THR-18)", s.EvictionHard.From)
		switch {
		case !s.EvictionHard.From.IsSet():
			why = "evictionHard is not set, and a kubelet without --config has no defaults (THR-14)"
		case s.EvictionHard.From.Kind == Flag:
			why = "the flag --eviction-hard replaces evictionHard of the kubelet's files, and the defaults (THR-18)"
		case s.MergeDefaultEviction.Value && s.MergeDefaultEviction.From.Kind == DropIn:
			why = fmt.Sprintf("evictionHard (%s) replaces the defaults; mergeDefaultEvictionSettings has no effect in a drop-in (%s) (THR-17)", s.EvictionHard.From, s.MergeDefaultEviction.From)
		}
		doubtful = append(doubtful, fmt.Sprintf("no eviction threshold for %s: %s", strings.Join(missing, ", "), why))
		if file := s.mergeable(); file != "" {
			remedies = append(remedies, "write mergeDefaultEvictionSettings: true in "+file)
		} else {
			correct(s.EvictionHard.From)
		}
	}
	for _, setting := range []struct {
		name string
		m    Map[string]
	}{{"evictionHard", s.EvictionHard}, {"evictionSoft", s.EvictionSoft}} {
		for _, signal := range setting.m.Keys() {
			e := setting.m.Entries[signal]
			if doubt := strict.Doubt(e.Value, strings.HasSuffix(signal, ".inodesFree")); doubt != "" && signal != "pid.available" {
				report(&doubtful, e.From, "%s %s (%s) %s", setting.name, signal, e.From, doubt)
			}
			what := fmt.Sprintf("%s %s<%s (%s)", setting.name, signal, e.Value, e.From)
			if _, ok := s.EvictionSoftGracePeriod.Entries[signal]; !ok && setting.name == "evictionSoft" && e.Value != "0%" && e.Value != "100%" {
				lacks, from := "evictionSoftGracePeriod", cmp.Or(s.EvictionSoftGracePeriod.From, e.From)
				if s.EvictionSoftGracePeriod.From.Kind == Flag {
					lacks = "grace period in the " + from.String()
				}
				report(&broken, from, "%s: has no %s, the kubelet will not start again with it (THR-10)", what, lacks)
			}
			disk, inodes, isDisk := f.diskOf(signal)
			if !isDisk {
				if !isSignal(signal) {
					report(&broken, e.From, "%s: there is no such signal, the kubelet will not start again with it", what)
				}
				continue
			}
			if strings.HasPrefix(signal, "containerfs.") {
				report(&doubtful, e.From, "%s: ignored, the kubelet uses the threshold of nodefs or imagefs (THR-20)", what)
				continue
			}
			capacity, attainable, known := measure(disk, inodes)
			v, err := judge(e.Value, capacity, attainable)
			switch {
			case err != nil:
				report(&broken, e.From, "%s: %v, the kubelet will not start again with it", what, err)
			case !known:
			case v == always:
				report(&broken, e.From, "%s: is met even by an empty disk, where %s of %s are available", what, amount(attainable, inodes), amount(capacity, inodes))
			case v == never && e.From.Kind != Default && (!inodes || disk.Inodes != nil):
				report(&doubtful, e.From, "%s: can never be met", what)
			}
		}
	}
	if s.EvictionPressureTransition.Value == 0 {
		report(&doubtful, s.EvictionPressureTransition.From, "evictionPressureTransitionPeriod is 0 (%s): pods are evicted, but DiskPressure is never reported (SYN-13)", s.EvictionPressureTransition.From)
	}
	remedy := strings.Join(remedies, ", ") + " and restart the kubelet; docs/kubelet.md says how"
	switch all := strings.Join(strict.Abridge(append(broken, doubtful...)), "; "); {
	case len(broken) > 0:
		return doctor.Failed(all, remedy)
	case len(doubtful) > 0:
		return doctor.Warned(all, remedy)
	}
	return doctor.Passed("the kubelet has thresholds for its own disk and for that of images, and all are valid (%s)", s.EvictionHard.From)
}

// firstMerge is the first minor version known to have mergeDefaultEvictionSettings (k8s.io/kubelet
// v0.34, config/v1beta1/types.go).
const firstMerge = 34

// mergeable is the file in which mergeDefaultEvictionSettings brings the default thresholds back;
// empty if none does, as after a flag (THR-18).
func (s Settings) mergeable() string {
	if s.EvictionHard.From.Kind == Flag || s.MergeDefaultEviction.Value && s.MergeDefaultEviction.From.Kind == File || s.Version.Known() && !s.Version.AtLeast(1, firstMerge) {
		return ""
	}
	for _, source := range s.Sources {
		if source.Kind == File {
			return source.Path
		}
	}
	return ""
}

// diskSignals are the signals that keep a disk from filling up.
func diskSignals() []string {
	return []string{"nodefs.available", "nodefs.inodesFree", "imagefs.available", "imagefs.inodesFree"}
}

// isSignal says whether s is a signal that concerns no disk (SIG-1).
func isSignal(s string) bool {
	return slices.Contains([]string{"memory.available", "allocatableMemory.available", "pid.available"}, s)
}

// unwatched lists the disk signals for which nothing is evicted. If they are on one disk, a
// threshold of either name watches it.
func unwatched(s Settings, f Facts) []string {
	watched := func(signal string) bool {
		for _, m := range []Map[string]{s.EvictionHard, s.EvictionSoft} {
			if e, ok := m.Entries[signal]; ok && e.Value != "0%" && e.Value != "100%" {
				return true
			}
		}
		return false
	}
	oneDisk := f.NodeFS != nil && f.ImageFS != nil && f.NodeFS.Device == f.ImageFS.Device
	var out []string
	for _, signal := range diskSignals() {
		disk, inodes, _ := f.diskOf(signal)
		if inodes && disk != nil && disk.Inodes == nil {
			continue // it can't run out of them
		}
		name, kind, _ := strings.Cut(signal, ".")
		other := map[string]string{"nodefs": "imagefs.", "imagefs": "nodefs."}[name] + kind
		if !watched(signal) && !(oneDisk && watched(other)) {
			out = append(out, signal)
		}
	}
	return out
}

// diskOf says which filesystem a signal concerns, if any; disk is nil if nothing is known about it.
func (f Facts) diskOf(signal string) (disk *Disk, inodes, ok bool) {
	name, kind, _ := strings.Cut(signal, ".")
	if kind != "available" && kind != "inodesFree" {
		return nil, false, false
	}
	switch name {
	case "nodefs":
		disk = f.NodeFS
	case "imagefs":
		disk = f.ImageFS
	case "containerfs":
	default:
		return nil, false, false
	}
	return disk, kind == "inodesFree", true
}

func measure(d *Disk, inodes bool) (capacity, attainable uint64, known bool) {
	switch {
	case d == nil:
		return 0, 0, false
	case !inodes:
		return d.CapacityBytes, d.AttainableBytes, true
	case d.Inodes == nil:
		return 0, 0, true // the kubelet takes this for 0 of 0 (OBS-11)
	}
	return *d.Inodes, *d.Inodes, true
}

// amount formats a figure for messages.
func amount(n uint64, inodes bool) string {
	if inodes {
		return fmt.Sprintf("%d inodes", n)
	}
	const gib = 1 << 30
	return fmt.Sprintf("%.1f GiB", float64(n)/gib)
}

// PodLogs checks that the kubelet watches the disk with the pods' logs: it only watches the one
// with its root folder (OBS-3).
func PodLogs(s Settings, f Facts) doctor.Result {
	switch {
	case f.NodeFS == nil || f.Logs == nil:
		why := "the filesystems could not be read"
		if f.SameMounts != nil && !*f.SameMounts {
			why = "the kubelet runs in another mount namespace"
		}
		return doctor.Passed("not checked: %s", why)
	case f.NodeFS.Device == f.Logs.Device:
		return doctor.Passed("%s and %s are on one filesystem, %s", s.PodLogsDir.Value, s.RootDir.Value, f.Logs.Device)
	case f.ImageFS != nil && f.ImageFS.Device == f.Logs.Device:
		return doctor.Warned(fmt.Sprintf("%s is on the image filesystem %s, but the kubelet counts logs against %s (%s)", s.PodLogsDir.Value, f.Logs.Device, f.NodeFS.Device, s.RootDir.Value),
			"put podLogsDir on the filesystem of the kubelet's root folder")
	}
	return doctor.Warned(fmt.Sprintf("%s is on %s, the kubelet's root folder %s on %s: the kubelet does not notice when logs fill their disk", s.PodLogsDir.Value, f.Logs.Device, s.RootDir.Value, f.NodeFS.Device),
		"put podLogsDir on the filesystem of the kubelet's root folder, or watch it by other means")
}

// Labels checks that SELinux lets pods and the kubelet access cleave's files.
func Labels(_ Settings, f Facts) doctor.Result {
	if !f.SELinux.Enabled {
		return doctor.Passed("not checked: SELinux is not in use here")
	}
	var wrong, remedies []string
	for _, l := range f.SELinux.Labels {
		switch {
		case l.Err != nil:
			wrong = append(wrong, fmt.Sprintf("%s: %v", l.Path, l.Err))
		case typeOf(l.Label) != typeOf(l.ModelLabel):
			wrong = append(wrong, fmt.Sprintf("%s is %s, but %s is %s", l.Path, cmp.Or(l.Label, "without a label"), l.Model, cmp.Or(l.ModelLabel, "without a label")))
			remedies = append(remedies, fmt.Sprintf("semanage fcontext -a -e %s %s && restorecon -R %[2]s", shell.Quote(l.Model), shell.Quote(l.Path)))
		}
	}
	switch {
	case len(wrong) == 0:
		return doctor.Passed("%d of cleave's paths have the same SELinux types as the runtime's", len(f.SELinux.Labels))
	case f.SELinux.Enforcing:
		return doctor.Failed(strings.Join(wrong, "; "), strings.Join(append(remedies, "then restart cleave"), "; "))
	}
	return doctor.Warned(strings.Join(wrong, "; ")+"; SELinux only logs this (permissive)", strings.Join(append(remedies, "then restart cleave"), "; "))
}

// typeOf is the type in a label user:role:type:level, which policies refer to.
func typeOf(label string) string {
	parts := strings.SplitN(label, ":", 4)
	if len(parts) < 3 {
		return label
	}
	return parts[2]
}
