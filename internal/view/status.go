package view

import (
	"cmp"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/assessment/podusage"
	"github.com/cleave-cri/cleave/internal/crio"
	"github.com/cleave-cri/cleave/internal/lib/footprint"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/balance"
	"github.com/cleave-cri/cleave/internal/node/logspeed"
	"github.com/cleave-cri/cleave/internal/node/ranking"
	"github.com/cleave-cri/cleave/internal/node/runtimes"
	"github.com/cleave-cri/cleave/internal/snapshotter/limits"
	"github.com/cleave-cri/cleave/proxy"
)

// Status is the answer of the control socket to GET /v1/status.
type Status struct {
	// Version is cleave's version.
	Version string `json:"version"`
	Mode    string `json:"mode"`
	PID     int    `json:"pid"`
	// StartedAt is when this process started.
	StartedAt time.Time     `json:"startedAt"`
	Listen    string        `json:"listen"`
	Runtime   RuntimeStatus `json:"runtime"`
	// InPlaceOf is about the runtime's socket whose name cleave has taken, nil if
	// none.
	InPlaceOf *PlaceStatus `json:"inPlaceOf,omitempty"`
	// NoProxy is nil if cleave serves the CRI.
	NoProxy *NoProxy `json:"noProxy,omitempty"`
	// Stopped says why the disks of the install keep all pods from starting, and what to run; empty if they don't.
	Stopped string `json:"stopped,omitempty"`
	// Undone lists what `cleave install` has set up and is no longer in effect.
	Undone []string `json:"undone,omitempty"`
	// Layout is how nodefs, imagefs and containerfs share filesystems.
	Layout fsstats.LayoutKind `json:"layout"`
	// Roles are the roles with their paths and places.
	Roles []fsstats.Place `json:"roles"`
	// Stuck are the roles whose filesystem does not answer or can't be found. Roles
	// has their last known places.
	Stuck []StuckRole `json:"stuck,omitempty"`
	// Filesystems are the roles' filesystems, each once.
	Filesystems []FilesystemStatus `json:"filesystems"`
	// Pods are the pods that the kubelet counts, with the usage of each.
	Pods []node.PodUsage `json:"pods,omitempty"`
	// MeasuredAt is the end of the last survey of owners, nil before the first.
	// Figures have their own times.
	MeasuredAt *time.Time `json:"measuredAt,omitempty"`
	// MeasureSeconds is how long that survey took.
	MeasureSeconds float64 `json:"measureSeconds,omitempty"`
	// FiguresSince is the moment before which all writes of containers are in their
	// figures; nil while a figure is missing.
	FiguresSince *time.Time `json:"figuresSince,omitempty"`
	// Problem says why the figures are incomplete, empty if they are complete.
	Problem string `json:"problem,omitempty"`
	// RuntimeLacks says what cleave can't know or do with this runtime; empty for containerd 1.7 and later.
	RuntimeLacks string `json:"runtimeLacks,omitempty"`
	// Snapshotter is about the split snapshotter, nil if none is configured.
	Snapshotter *SnapshotterStatus `json:"snapshotter,omitempty"`
	// Limits is about limits of writable layers, nil if cleave sets none.
	Limits *limits.Status `json:"limits,omitempty"`
	// Reclaim is about reclaim and eviction, nil where these are not configured.
	Reclaim *ReclaimStatus `json:"reclaim,omitempty"`
	// Logs is how large the fastest log can get, nil while none grows or no kubelet is known.
	Logs *logspeed.Bound `json:"logs,omitempty"`
	// CRIO is about mode crio, nil in other modes.
	CRIO   *crio.ModeStatus `json:"crio,omitempty"`
	Proxy  proxy.Counters   `json:"proxy"`
	Memory footprint.Memory `json:"memory"`
	// Kubelet is about the node's kubelet, nil while it was not looked for.
	Kubelet *KubeletStatus `json:"kubelet,omitempty"`
	// Findings are the node's problems, the gravest first. They follow from the other fields: see [Status.Detect].
	Findings finding.Findings `json:"findings,omitempty"`
	// Health is what the last check has seen of all that a pod needs. It is fresh if [api.FailuresPath] was asked a moment ago.
	Health detect.Health `json:"health,omitzero"`
	// Assessment has the space and the inodes of each filesystem, the most urgent first.
	Assessment assessment.Disks `json:"assessment,omitempty"`
	// Pressure is nil unless [api.PressurePath] was asked a moment ago, and the kubelet has an API server.
	Pressure *Pressure `json:"pressure,omitempty"`
	// Short are those of Assessment that are short.
	Short []Short `json:"short,omitempty"`
	// Holders are those who use most of each filesystem, by space and by inodes.
	Holders []node.Holder `json:"holders,omitempty"`
	// Groups are what the verdict names in place of some holders.
	Groups []ranking.Group `json:"groups,omitempty"`
	// Searching are the devices on which the first search of what has no owner has not ended.
	Searching []string `json:"searching,omitempty"`
	assessment.VolumeFaults
	// Failures are complete only if [api.FailuresPath] was asked a moment ago.
	Failures
	// NearLimits are the pods that are near one of their own limits, while the node's pods are watched.
	NearLimits []podusage.NearLimit `json:"nearLimits,omitempty"`
	// Unpullable are the unused images that can't be pulled again; nil if there are none.
	Unpullable *Unpullable `json:"unpullable,omitempty"`
	// RepeatedImages are those that the kubelet keeps deleting, as of the last request for its last episode.
	RepeatedImages []episode.RepeatedImage `json:"repeatedImages,omitempty"`
	// Prunable is what could be deleted; nil unless [api.SurveyPath] was asked a moment ago, or a command needed it.
	Prunable *fix.Prunable `json:"prunable,omitempty"`
	// Surroundings are known for as long as Prunable is.
	Surroundings
	// HostPaths are those that have the folders which the verdict names, while the node's pods are watched.
	HostPaths []fix.HostPath `json:"hostPaths,omitempty"`
	// PodSpecs are those of the holders, by UID, while the node's pods are watched.
	PodSpecs map[string]fix.PodSpec `json:"podSpecs,omitempty"`
	// Fix are the steps that make room; the control socket does not send them.
	Fix []finding.Step `json:"fix,omitempty"`
	// Last is the last eviction or deletion for a full disk, nil if none is known.
	Last *LastAction `json:"last,omitempty"`
	// Grew is what grew, for `cleave status --since`; the control socket does not send it.
	Grew *Grew `json:"grew,omitempty"`

	// Direct is set if a command has made the status by itself. The fields about cleave's process are empty then, unless one runs.
	Direct *Direct `json:"direct,omitempty"`

	// facts are those of Assessment, in the process that has made it.
	facts assessment.Facts
	// plan is what cleave will delete, if that was asked for; planProblem says why it is not known.
	plan        Plan
	planProblem string
	// pruneFlags are those of [Status.WithPruneFlags].
	pruneFlags []string
}

// StuckRole is a role whose place is not up to date.
type StuckRole struct {
	Role   fsstats.Role `json:"role"`
	Since  time.Time    `json:"since"`
	Reason string       `json:"reason"`
	// Device is its last known filesystem, if it has one.
	Device string `json:"device,omitempty"`
}

// Filesystem is the filesystem of a device; zero if the status does not have it.
func (s Status) Filesystem(device string) FilesystemStatus {
	if i := slices.IndexFunc(s.Filesystems, func(f FilesystemStatus) bool { return f.Device.String() == device }); i >= 0 {
		return s.Filesystems[i]
	}
	return FilesystemStatus{}
}

func (s Status) withRole(role fsstats.Role) (_ FilesystemStatus, known bool) {
	if i := slices.IndexFunc(s.Filesystems, func(f FilesystemStatus) bool { return slices.Contains(f.Roles, role) }); i >= 0 {
		return s.Filesystems[i], true
	}
	return FilesystemStatus{}, false
}

// SnapshotterStatus is a short status of the split snapshotter; its own status
// has the figures.
type SnapshotterStatus struct {
	// Endpoint is its status socket.
	Endpoint string `json:"endpoint"`
	// Problems are what keeps it from working, each with its remedy; none if all is
	// well.
	Problems []string `json:"problems,omitempty"`
	// Away are its roots that are missing or the wrong ones.
	Away []RootAway `json:"away,omitempty"`
}

// RootAway is a root of the split snapshotter that is missing, or the wrong
// one: what is at its path now says nothing about the place of layers.
type RootAway struct {
	Path   string `json:"path"`
	Reason string `json:"reason"`
	Remedy string `json:"remedy"`
}

// WithoutRootsAway clears what was concluded from missing roots: their paths
// now belong to the filesystem below them.
func (s *Status) WithoutRootsAway() {
	if s.Snapshotter == nil || len(s.Snapshotter.Away) == 0 {
		return
	}
	s.Layout = fsstats.LayoutUnknown
	s.Roles = slices.Clone(s.Roles)
	for i := range s.Roles {
		for _, away := range s.Snapshotter.Away {
			if rel, err := filepath.Rel(away.Path, s.Roles[i].Configured); err == nil && filepath.IsLocal(rel) {
				s.Roles[i].Note = away.Reason
			}
		}
	}
}

// RuntimeStatus is about the container runtime behind the proxy.
type RuntimeStatus struct {
	Endpoint string `json:"endpoint"`
	// Name and Version are as the runtime reports them, empty while it is unreachable.
	Name    string `json:"name,omitempty"`
	Version string `json:"version,omitempty"`
	// Error says why it can't be reached, empty if it can.
	Error string `json:"error,omitempty"`
}

// FilesystemStatus is one filesystem with its roles and usage.
type FilesystemStatus struct {
	node.Disk
	// Forecast is when it will be short; nil if that is not in sight, or if it is short.
	Forecast *history.Forecast `json:"forecast,omitempty"`
	// Balance says what the usage without an owner is; nil if that was not measured.
	Balance *balance.Balance `json:"balance,omitempty"`
}

// RoleNames lists roles with commas.
func RoleNames(roles []fsstats.Role) string {
	names := make([]string, len(roles))
	for i, r := range roles {
		names[i] = string(r)
	}
	return strings.Join(names, ", ")
}

// StatusOf is the part of a status that a node state has, with all its holders.
func StatusOf(p *node.State, beside Beside, now time.Time) Status {
	s := Status{
		Layout: p.Layout.Kind(), Roles: p.Layout.Places, Pressure: beside.Pressure, Pods: p.Pods, Problem: p.Problem,
		Kubelet: KubeletOf(p.Kubelet), Holders: p.Holders(), RuntimeLacks: p.Support.Lacks(), Failures: beside.Failures,
		Health: beside.Health,
	}
	s.Kubelet.ImagesUnwatched = beside.ImagesUnwatched
	for _, d := range p.Disks() {
		d.Top = cmp.Or(p.Host.Mounts.Tops(d.Device)...)
		s.Filesystems = append(s.Filesystems, FilesystemStatus{Disk: d})
	}
	s.assess(beside.Facts(p, s.Holders, now))
	for _, stuck := range p.Stuck {
		role := StuckRole{Role: stuck.Role, Since: stuck.ProblemSince, Reason: stuck.Problem.Error()}
		if stuck.Last != nil {
			role.Device = stuck.Last.Filesystem.Device.String()
		}
		s.Stuck = append(s.Stuck, role)
	}
	if !p.MeasuredAt.IsZero() {
		s.MeasuredAt, s.MeasureSeconds = &p.MeasuredAt, p.Cost.Seconds()
	}
	if !p.Since.IsZero() {
		s.FiguresSince = &p.Since
	}
	return s
}

// WriteText prints all of a status for people.
func (s Status) WriteText(w io.Writer, now time.Time) error {
	return s.Report(now).WriteText(w)
}

// Report is all of a status for people.
func (s Status) Report(now time.Time) gateway.Report {
	var rest strings.Builder
	out := termtext.NewWriter(&rest)
	s.Grew.write(out, now)
	s.writeDaemon(out, now)
	for _, fs := range s.Filesystems {
		out.Printf("\nDevice %s (%s), %s on %s: %s\n", fs.Device, fs.Source, fs.Type, termtext.Name(cmp.Or(fs.Top, fs.Mountpoint)), RoleNames(fs.Roles))
		out.Printf("  capacity %s, used %s, available %s, %s\n",
			termtext.Bytes(fs.CapacityBytes), termtext.Bytes(fs.UsedBytes), termtext.Bytes(fs.AvailableBytes), inodes(fs.Filesystem))
		writeAccount(out, fs, now)
		writeBalance(out, fs.Balance, now)
	}
	s.writePods(out)
	return gateway.Report{Verdict: s.VerdictLines(now), Rest: rest.String()}
}

// writeProcess prints cleave's process and the runtime.
func (s Status) writeProcess(out *termtext.Writer, now time.Time) {
	runtime := fmt.Sprintf("%s %s", s.Runtime.Name, s.Runtime.Version)
	if s.Runtime.Error != "" {
		runtime = "UNREACHABLE: " + s.Runtime.Error
	}
	if s.noRuntime() && s.PID == 0 {
		out.Printf("\ncleave %s, without a daemon\n", s.Version)
		return
	}
	if s.Direct != nil && s.PID == 0 {
		out.Printf("\ncleave %s, without a daemon\n  runtime is %s (%s)\n", s.Version, s.Runtime.Endpoint, runtime)
		return
	}
	out.Printf("\ncleave %s, mode %s, pid %d, up %s\n", s.Version, s.Mode, s.PID, now.Sub(s.StartedAt).Round(time.Second))
	if s.NoProxy != nil {
		out.Printf("  runtime is %s (%s)\n", s.Runtime.Endpoint, runtime)
		s.NoProxy.write(out)
		return
	}
	out.Printf("  listens on %s\n  runtime is %s (%s)\n", s.Listen, s.Runtime.Endpoint, runtime)
	if s.InPlaceOf != nil {
		s.InPlaceOf.Write(out)
	}
	out.Printf("  %d calls, %d in flight, %d connections\n", s.Proxy.Calls, s.Proxy.CallsInFlight, s.Proxy.Connections)
}

// writeDaemon prints the state of cleave's parts, and the places of the roles. Each problem has a line that begins with "!".
func (s Status) writeDaemon(out *termtext.Writer, now time.Time) {
	s.writeProcess(out, now)
	if s.Last != nil && len(s.Short) == 0 { // otherwise the verdict has it
		out.Printf("\nLast action: %s\n", s.Last.text(now))
	}
	out.Printf("\nLayout: %s\n", s.LayoutText())
	if s.MeasuredAt != nil {
		out.Printf("Inventory from %s ago, read in %s.\n", now.Sub(*s.MeasuredAt).Round(time.Second), time.Duration(s.MeasureSeconds*float64(time.Second)).Round(time.Millisecond))
	}
	if s.Snapshotter != nil && len(s.Snapshotter.Problems) == 0 {
		out.Printf("The split snapshotter works (`cleave snapshotter status` has its figures).\n")
	}
	if l := s.Limits; l != nil && l.Limited+l.Without > 0 {
		out.Printf("Limits: set on %s, missing on %d\n", termtext.Count(l.Limited, "writable layer"), l.Without)
	}
	s.Logs.Write(out)
	if s.CRIO != nil {
		s.CRIO.Write(out)
	}
	if s.Reclaim != nil {
		s.Reclaim.Write(out, now)
	}

	out.Printf("\n")
	// Paths are long and come last; figures are printed once for each filesystem,
	// below.
	tw, flush := out.Table()
	tw.Printf("ROLE\tDEVICE\tPATH\n")
	for _, r := range s.Roles {
		tw.Printf("%s\t%s\t%s\n", r.Role, r.Filesystem.Device, termtext.Name(r.Reported))
	}
	flush()
	for _, fault := range s.faults(now) {
		out.Printf("! %s\n", fault)
	}
}

// shown is how many folders and pods a page lists.
const shown = 3

// writeAccount prints the usage by class.
func writeAccount(out *termtext.Writer, a FilesystemStatus, now time.Time) {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	tw := termtext.NewWriter(table)
	for _, c := range a.Classes {
		note := ""
		if c.Unmeasured > 0 {
			note = fmt.Sprintf("  + %d not measured", c.Unmeasured)
		}
		tw.Printf("  %s\t%s\t%d inodes\t%s\n", c.Class, termtext.Bytes(c.Bytes), c.Inodes, note)
	}
	inodes := "-"
	if a.UnattributedInodes != nil {
		inodes = fmt.Sprintf("%d inodes", *a.UnattributedInodes)
	}
	rest := node.HolderNone
	if a.Unmeasured > 0 {
		rest = Unmeasured + ", or " + node.HolderNone
	}
	tw.Printf("  %s\t%s\t%s\t\n", rest, signedBytes(a.UnattributedBytes), inodes)
	_ = table.Flush() //nolint:errcheck // the error is kept in out
	for _, k := range a.Known[:min(len(a.Known), shown)] {
		out.Printf("    including %s: %s, %d inodes\n", k.Path, termtext.Bytes(k.Bytes), k.Inodes)
	}
	if n := len(a.Known) - shown; n > 0 {
		out.Printf("    and %d more folders (--output json has all)\n", n)
	}
	if a.UnattributedBytes < 0 {
		out.Printf("    below zero: files share extents, or something was deleted since it was measured\n")
	}
	if a.ReservedBytes > 0 {
		out.Printf("  %s %s\n", termtext.Bytes(a.ReservedBytes), a.reservedFor())
	}
	if a.Oldest != nil {
		out.Printf("  figures are at most %s old", now.Sub(*a.Oldest).Round(time.Second))
		if a.Partial > 0 {
			out.Printf(", %d of them lower bounds", a.Partial)
		}
		out.Printf("\n")
	}
}

// writePods prints the pods with the highest usage.
func (s Status) writePods(out *termtext.Writer) {
	if len(s.Pods) == 0 {
		return
	}
	pods := slices.SortedStableFunc(slices.Values(s.Pods), func(a, b node.PodUsage) int { return cmp.Compare(b.HeldBytes(), a.HeldBytes()) })
	out.Printf("\n")
	tw, flush := out.Table()
	tw.Printf("LARGEST PODS\tUSED\tTHE KUBELET COUNTS\n")
	for _, p := range pods[:min(len(pods), shown)] {
		counts := "nothing"
		if p.Kubelet != nil {
			counts = termtext.Bytes(p.Kubelet.Bytes)
		}
		note := ""
		if p.Unknown > 0 {
			note = fmt.Sprintf("  + %d not measured", p.Unknown)
		}
		tw.Printf("%s/%s\t%s\t%s%s\n", p.Namespace, p.Name, termtext.Bytes(p.HeldBytes()), counts, note)
	}
	flush()
}

// LayoutText names the layout and says what it means.
func (s Status) LayoutText() string { return fmt.Sprintf("%s (%s)", s.Layout, s.explainLayout()) }

func (s Status) explainLayout() string {
	if s.noRuntime() {
		return "this machine has neither a kubelet nor a CRI runtime"
	}
	if s.Snapshotter != nil && len(s.Snapshotter.Away) > 0 {
		return s.Snapshotter.Away[0].Path + ": " + s.Snapshotter.Away[0].Reason
	}
	switch s.Layout {
	case fsstats.LayoutSingle:
		return "images, writable layers and the kubelet's files share one filesystem"
	case fsstats.LayoutDedicated:
		return "images and writable layers on one filesystem, the kubelet's files on another"
	case fsstats.LayoutSplit:
		return "images on one filesystem, writable layers and the kubelet's files on another"
	case fsstats.LayoutSeparate:
		return "images, writable layers and the kubelet's files on separate filesystems"
	case fsstats.LayoutUnknown:
	}
	return "the filesystem of a role is unknown"
}

func inodes(fs fsstats.Filesystem) string {
	used, ok := fs.InodesUsed()
	if !ok {
		return "inodes without limit"
	}
	return fmt.Sprintf("inodes used %d of %d", used, *fs.InodesTotal)
}

// KubeletLogUnread says what [detect.Health.KubeletLogUnread] means for an answer.
const KubeletLogUnread = "a pod that can't start may have been missed: the kubelet's log was not read in time"

// Problems are the reasons why figures or decisions are incomplete.
func (s Status) Problems(now time.Time) (out []string) {
	switch runtime := runtimes.At(s.Runtime.Endpoint); {
	case s.Runtime.Error == "":
	case s.Direct == nil:
		out = append(out, "the runtime can't be reached: "+s.Runtime.Error+"; "+runtime.Log()+" may say why")
	case runtime == runtimes.Containerd():
		out = append(out, s.Runtime.Error+". Pods and layers are as its files have them; "+runtime.Log()+" may say why")
	default:
		out = append(out, s.Runtime.Error+"; "+runtime.Log()+" may say why")
	}
	if s.RuntimeLacks != "" {
		out = append(out, s.RuntimeLacks)
	}
	switch {
	case s.Partial():
		out = append(out, "not everything is measured yet: the owners' figures are lower bounds")
	case s.Runtime.Error != "" && strings.Contains(s.Problem, s.Runtime.Error): // the same cause
	case s.MeasuredAt == nil:
		out = append(out, "nothing was measured yet")
	case s.Problem != "":
		out = append(out, "figures are incomplete: "+s.Problem)
	case s.Direct != nil && s.Direct.Skipped:
		out = append(out, "large folders on disks with room were not measured: --all waits for them")
	}
	if isOlderDaemon := s.PID != 0 && s.Direct == nil && s.Health.At.IsZero(); isOlderDaemon {
		out = append(out, "whether pods can start was not checked: the running cleave is older than this command, or has just started")
	}
	if s.Health.KubeletLogUnread {
		out = append(out, KubeletLogUnread+"; ask again")
	}
	for _, r := range s.Stuck {
		out = append(out, fmt.Sprintf("%s: not updated for %s: %s", r.Role, now.Sub(r.Since).Round(time.Second), r.Reason))
	}
	if s.Snapshotter != nil {
		for _, p := range s.Snapshotter.Problems {
			out = append(out, "split snapshotter: "+p)
		}
	}
	if r := s.Reclaim; r != nil {
		if r.Problem != "" {
			out = append(out, "nothing is decided: "+r.Problem)
		}
		if r.Held != "" && s.RuntimeLacks == "" {
			out = append(out, "no pod is evicted yet: "+r.Held)
		}
	}
	return out
}
