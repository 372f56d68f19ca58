package logspeed

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

const (
	// compressBytesPerSecond is a cautious guess for one of the kubelet's workers, which compresses
	// the previous file before it rotates (LOG-8).
	compressBytesPerSecond = 20e6
	// shortestInterval is the least that the kubelet accepts (LOG-2).
	shortestInterval = 3 * time.Second
)

// Bound is how large the logs of the container that writes fastest can get.
type Bound struct {
	Container      string `json:"container"`
	BytesPerSecond int64  `json:"bytesPerSecond"`
	// FileBytes is for one file, AllBytes for all of them if none can be compressed; both are 0 if
	// logs are not rotated.
	FileBytes uint64 `json:"fileBytes,omitempty"`
	AllBytes  uint64 `json:"allBytes,omitempty"`
	// Setting is the kubelet's setting that accounts for most of FileBytes.
	Setting string `json:"setting"`
	// Text says all of it; Remedy is empty if a file stays within twice its limit.
	Text   string `json:"text"`
	Remedy string `json:"remedy,omitempty"`
}

// BoundOf computes the bound; nil without a kubelet or a container that logs.
func BoundOf(speeds []Speed, s *kubelet.Settings) *Bound {
	if s == nil || len(speeds) == 0 {
		return nil
	}
	limit, err := resource.ParseQuantity(s.ContainerLogMaxSize.Value)
	if err != nil {
		return nil // no kubelet starts with it
	}
	top := slices.MaxFunc(speeds, func(a, b Speed) int {
		return cmp.Or(cmp.Compare(a.BytesPerSecond, b.BytesPerSecond), cmp.Compare(b.Container, a.Container))
	})
	size, speed, interval := float64(limit.Value()), float64(top.BytesPerSecond), s.ContainerLogMonitorInterval.Value
	b := &Bound{Container: top.Container, BytesPerSecond: top.BytesPerSecond, Setting: "containerLogMaxSize"}
	b.Text = fmt.Sprintf("%s writes up to %s/s: ", top.Container, termtext.Bytes(uint64(speed)))
	if size < 0 {
		b.Text += "its log grows without limit, because containerLogMaxSize is negative (LOG-3)"
		b.Remedy = "set the kubelet's containerLogMaxSize to a size such as 10Mi"
		return b
	}
	others := -speed
	for _, o := range speeds {
		others += float64(o.BytesPerSecond)
	}
	// A log just below its limit grows for an interval, while it waits for a worker, and while that
	// compresses. One more second is for the kubelet's calls.
	queued := others * interval.Seconds() / compressBytesPerSecond / float64(max(1, s.ContainerLogMaxWorkers.Value))
	file := func(interval time.Duration) float64 {
		due := size + speed*(interval.Seconds()+queued+1)
		return due + speed*due/compressBytesPerSecond
	}
	b.FileBytes, b.AllBytes = uint64(file(interval)), uint64(file(interval)*float64(s.ContainerLogMaxFiles.Value))
	switch {
	case file(interval) <= 2*size:
	case queued > interval.Seconds():
		b.Setting, b.Remedy = "containerLogMaxWorkers", fmt.Sprintf("raise the kubelet's containerLogMaxWorkers, now %d", s.ContainerLogMaxWorkers.Value)
	case interval > shortestInterval:
		b.Setting = "containerLogMonitorInterval"
		b.Remedy = fmt.Sprintf("set the kubelet's containerLogMonitorInterval to %s for files of %s", shortestInterval, termtext.Bytes(uint64(file(shortestInterval))))
	default:
		b.Setting, b.Remedy = "containerLogMonitorInterval", "the kubelet can't look more often: log less, or lower containerLogMaxFiles"
	}
	b.Text += fmt.Sprintf("one log file can reach %s (limit %s, checked every %s), bounded by %s; its %d files (containerLogMaxFiles) %s before compression",
		termtext.Bytes(b.FileBytes), termtext.Bytes(uint64(size)), interval, b.Setting, s.ContainerLogMaxFiles.Value, termtext.Bytes(b.AllBytes))
	return b
}

// Result is the bound as a result of `cleave doctor`.
func (b *Bound) Result() doctor.Result {
	r := doctor.Result{Check: "log sizes", Level: doctor.Pass, Reason: b.Text, Remedy: b.Remedy}
	if b.Remedy != "" {
		r.Level = doctor.Warn
	}
	return r
}

// Write prints the bound, if there is one, for `cleave status`.
func (b *Bound) Write(out *termtext.Writer) {
	switch {
	case b == nil:
	case b.Remedy == "":
		out.Printf("Logs: %s\n", b.Text)
	default:
		out.Printf("! Logs: %s\n  %s\n", b.Text, b.Remedy)
	}
}
