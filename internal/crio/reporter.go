package crio

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/moby/sys/atomicwriter"
	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/proxy/criocompat"
)

// Sources are the functions that a Reporter calls. All are required.
type Sources struct {
	// Kubelet identifies the process that asks for the disks. ErrStranger says that it is not a
	// kubelet that uses cleave as its runtime. With any other error it may be one; then PID and
	// StartTicks are set as far as they are known.
	Kubelet func(ctx context.Context, pid int32) (Kubelet, error)
	// Running lists the node's kubelets that use cleave as their runtime, and those whose runtime
	// is unknown.
	Running func(ctx context.Context) ([]Kubelet, error)
	// Disks returns the present disks. It does not block.
	Disks func() Disks
	// Driver returns the runtime's cgroup driver.
	Driver func(ctx context.Context) (criocompat.Driver, error)
	// Mounted lists the devices of the mount table, as [Disk] names them.
	Mounted func() ([]string, error)
	// Summary reads what the kubelet with this PID reports about the runtime's disks. ErrNotAllowed
	// says that this can't be known.
	Summary func(ctx context.Context, pid int32) (Figures, error)
	// Tell gets the problems each time they change; nil if they are not reported. It does not
	// block.
	Tell func(problems []string)
	// Capacity returns a device's capacity in bytes; false while unknown. It does not block.
	Capacity func(device string) (uint64, bool)
}

// ErrStranger says that a process is not a kubelet that uses cleave as its runtime: a separate
// cAdvisor, curl, or the kubelet of another runtime. The answer to it does not matter to the node's
// kubelet.
var ErrStranger = errors.New("it is not a kubelet whose runtime is cleave")

// Mounted lists the devices in this process's mount table.
func Mounted() ([]string, error) {
	devices := map[string]bool{}
	if err := fsstats.EachMount(func(m fsstats.Mount) { devices[m.Device.String()] = true }); err != nil {
		return nil, err
	}
	return slices.Sorted(maps.Keys(devices)), nil
}

// Reporter answers a kubelet's question about the node's disks and records the answer, in a file
// that lasts until the next boot, so that a restarted cleave does not contradict a running kubelet.
// It implements [criocompat.Informer].
type Reporter struct {
	sources  Sources
	path     string
	verdicts verdicts
	log      *zap.Logger

	mu       sync.Mutex
	reported *Answer        // guarded by mu; nil while no kubelet has asked
	missed   map[int32]miss // guarded by mu; kubelets that did not ask, by PID
	problems []string       // guarded by mu; of the last look at the running kubelets
	summary  looked         // guarded by mu; for the kubelet that has asked
}

// miss is a running kubelet that has not asked.
type miss struct {
	kubelet Kubelet
	since   time.Time
}

var _ criocompat.Informer = (*Reporter)(nil)

// NewReporter returns a Reporter that starts with the record at path: a file in a folder that is
// empty after a boot. A file that can't be read is logged and counts as missing. Verdicts on
// kubelets are kept in stateDir.
func NewReporter(path, stateDir string, sources Sources, log *zap.Logger) *Reporter {
	k := &Reporter{sources: sources, path: path, verdicts: verdictsIn(stateDir), log: log, missed: map[int32]miss{}}
	reported, err := readReported(path)
	if err != nil {
		log.Warn("can't read the disks that were reported to the kubelet; if it has no disk figures, restart it once no threshold is met", zap.Error(err))
	}
	k.reported = reported
	return k
}

// recordVersion is the version of the file's format.
const recordVersion = 1

type record struct {
	Version int     `json:"version"`
	Answer  *Answer `json:"told"`
}

func readReported(path string) (*Answer, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var r record
	if err := json.Unmarshal(text, &r); err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	if r.Version != recordVersion {
		return nil, fmt.Errorf("read %s: it has version %d, but this version of cleave reads %d", path, r.Version, recordVersion)
	}
	if t := r.Answer; t == nil || !t.Images.complete() || !t.Containers.complete() {
		return nil, fmt.Errorf("read %s: it has no disks", path)
	}
	return r.Answer, nil
}

func (k *Reporter) write(t Answer) error {
	text, err := json.MarshalIndent(record{Version: recordVersion, Answer: &t}, "", "  ")
	if err != nil {
		return err
	}
	return atomicwriter.WriteFile(k.path, append(text, '\n'), 0o600)
}

// Info implements [criocompat.Informer].
func (k *Reporter) Info(ctx context.Context, pid int32) (criocompat.Info, error) {
	driver, err := k.sources.Driver(ctx)
	if err != nil {
		return criocompat.Info{}, fmt.Errorf("get the runtime's cgroup driver: %w", err)
	}
	disks, err := k.waitForDisks(ctx)
	if err != nil {
		return criocompat.Info{}, err
	}
	mounted, err := k.sources.Mounted()
	if err != nil {
		return criocompat.Info{}, err
	}
	kubelet, err := k.sources.Kubelet(ctx, pid)
	if err != nil {
		kubelet.PID = pid
		kubelet.Refused = fmt.Sprintf("process %d could not be identified (%v): no split is reported to it", pid, err)
	}
	if kubelet.Refused == "" && disks.Split() {
		wrong, err := k.verdicts.against(ctx, kubelet)
		if err != nil {
			k.log.Warn("can't read which kubelets had a wrong summary; this one is judged anew", zap.Error(err))
		}
		if wrong != "" {
			kubelet.Refused = wrong + ": " + k.verdicts.remedy() + "; or use mode cri"
		}
	}
	reported := decide(kubelet, disks, mounted)
	if errors.Is(err, ErrStranger) {
		k.log.Info("reported one disk to a process that is not the kubelet", zap.Int32("pid", pid), zap.Error(err))
		return reported.info(driver), nil
	}

	// This process may be the kubelet, so ImageFsInfo must not contradict this answer.
	k.mu.Lock()
	k.reported = &reported
	if err := k.write(reported); err != nil {
		k.log.Error("failed to record the disks that were reported to the kubelet; if cleave restarts, restart the kubelet too, once no threshold is met", zap.Error(err))
	}
	k.mu.Unlock()
	if reported.Unsplit != "" {
		k.log.Error("reported only one of two disks to the kubelet", zap.Int32("pid", pid), zap.String("reason", reported.Unsplit))
	}
	return reported.info(driver), nil
}

// mountGrace is how long a kubelet's request waits for a configured folder that does not exist.
const mountGrace = 20 * time.Second

// waitForDisks waits until the disks are known. A kubelet that has to wait starts a little later;
// without an answer it has no figures for the rest of its life.
func (k *Reporter) waitForDisks(ctx context.Context) (Disks, error) {
	began := time.Now()
	for {
		// A disk that is mounted while the node boots may be some seconds late, and this answer
		// holds for the kubelet's life.
		if d := k.sources.Disks(); d.Known && (!d.Missing || time.Since(began) >= mountGrace) {
			return d, nil
		}
		if !wait.For(ctx, 100*time.Millisecond, nil) {
			return Disks{}, errors.New("the folders of images and containers are unknown: start the runtime, or set filesystems.imagefs and " +
				"filesystems.containerfs in the configuration; then restart the kubelet once no threshold is met")
		}
	}
}

// Named returns the disks to report to the kubelet instead of the present ones: those from the
// first answer, which it can measure.
func (k *Reporter) Named(now Disks) (images, containers Disk, problems []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	t := k.reported
	switch {
	case t == nil:
		return now.Images, now.Containers, nil
	case !now.Known:
		return t.Images, t.Containers, nil
	case t.hidesImages(now):
		containers, problem := t.pinned(t.Containers, now.Containers, "containers")
		return containers, containers, nonEmpty(problem)
	}
	images, first := t.pinned(t.Images, now.Images, "images")
	if t.Unsplit != "" {
		return images, images, nonEmpty(first) // the reason for containers is reported elsewhere
	}
	containers, second := t.pinned(t.Containers, now.Containers, "containers")
	if !t.Split {
		containers = images // one disk was reported to the kubelet, which stays so
	}
	return images, containers, nonEmpty(first, second)
}

// ImagesUnwatched says that the kubelet does not watch the disk of images, because its own was reported
// as the only one. It does not block.
func (k *Reporter) ImagesUnwatched() bool {
	now := k.sources.Disks()
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.reported != nil && !now.Missing && k.reported.hidesImages(now)
}

func nonEmpty(texts ...string) []string {
	return slices.DeleteFunc(texts, func(t string) bool { return t == "" })
}

const (
	// askGrace is how long a kubelet may run without having asked: it asks in its first seconds.
	askGrace = 20 * time.Second
	// WatchPeriod is how often the running kubelets are checked.
	WatchPeriod = 5 * time.Second
)

// Watch checks the running kubelets until ctx ends: each has to ask for its disks after its start
// (KSS-18).
func (k *Reporter) Watch(ctx context.Context) {
	for k.look(ctx, time.Now()); wait.For(ctx, wait.Beat(WatchPeriod), nil); {
		k.look(ctx, time.Now())
	}
}

func (k *Reporter) look(ctx context.Context, now time.Time) {
	running, err := k.sources.Running(ctx)
	if ctx.Err() != nil {
		return
	}
	var problems []string
	if err != nil {
		problems = append(problems, fmt.Sprintf("find the kubelet: %v", err))
	}
	reported := k.newest(running)
	if reported != nil && slices.ContainsFunc(running, reported.Kubelet.same) {
		k.checkSummary(ctx, now, *reported)
	} else if err == nil {
		k.mu.Lock()
		k.summary = looked{} // it was about a kubelet that has ended
		k.mu.Unlock()
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	missed := map[int32]miss{}
	for _, r := range running {
		if k.reported != nil && k.reported.Kubelet.same(r) {
			if k.reported.Unsplit != "" {
				instead := ""
				if k.reported.hidesImages(k.sources.Disks()) {
					instead = ", so cleave collects the images on the other"
				}
				problems = append(problems, fmt.Sprintf("only one of two disks is reported to the kubelet (pid %d)%s: %s", r.PID, instead, k.reported.Unsplit))
			}
			if k.reported.Kubelet.OtherMounts {
				problems = append(problems, fmt.Sprintf("the kubelet (pid %d) is in another mount namespace than cleave: it does not see the roots that cleave "+
					"creates for containers on overlayfs, so it counts their writable layers as empty: run both in one mount namespace", r.PID))
			}
			if wrong := k.summary.problem(now); wrong != "" && k.summary.kubelet.same(r) {
				problems = append(problems, wrong)
			}
			continue
		}
		if r.Unread {
			continue // it may use another runtime
		}
		m, ok := k.missed[r.PID]
		if !ok || !m.kubelet.same(r) {
			m = miss{kubelet: r, since: now}
		}
		missed[r.PID] = m
		if now.Sub(m.since) >= askGrace {
			problems = append(problems, fmt.Sprintf("the kubelet (pid %d) has not asked cleave for its disks: it started before cleave, or it does not "+
				"take cleave for CRI-O; it has no disk figures until it is restarted (its containerRuntimeEndpoint has to be unix:///var/run/crio/crio.sock)", r.PID))
		}
	}
	k.missed = missed
	slices.Sort(problems)
	if !slices.Equal(problems, k.problems) {
		for _, p := range problems {
			k.log.Warn("the kubelet has a wrong view of the disks", zap.String("problem", p))
		}
		if len(problems) == 0 {
			k.log.Info("the kubelet has the right view of the disks")
		}
		if k.sources.Tell != nil {
			k.sources.Tell(slices.Clone(problems))
		}
	}
	k.problems = problems
}

// newest is the answer to a running kubelet if that is known, otherwise the last answer. During a
// handover, a kubelet may have asked the old cleave after the new one had read the file.
func (k *Reporter) newest(running []Kubelet) *Answer {
	k.mu.Lock()
	reported := k.reported
	k.mu.Unlock()
	if len(running) == 0 || reported != nil && slices.ContainsFunc(running, reported.Kubelet.same) {
		return reported
	}
	written, err := readReported(k.path)
	if err != nil || written == nil || !slices.ContainsFunc(running, written.Kubelet.same) {
		return reported
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.reported == reported { // no kubelet has asked meanwhile
		k.reported = written
	}
	return k.reported
}

// Status is the state of a Reporter.
type Status struct {
	// Answer is the answer to the kubelet, nil while none has asked.
	Answer *Answer `json:"told,omitempty"`
	// Summary is about that kubelet's own report, nil before the first check.
	Summary *SummaryStatus `json:"summary,omitempty"`
	// Problems are the reasons why a kubelet has a wrong view of the disks, each with its remedy.
	Problems []string `json:"problems,omitempty"`
}

// Status returns the present state. It does not block.
func (k *Reporter) Status() Status {
	k.mu.Lock()
	defer k.mu.Unlock()
	return Status{Answer: k.reported, Summary: k.summary.status(), Problems: slices.Clone(k.problems)}
}
