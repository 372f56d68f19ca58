package view

import (
	"encoding/json"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/clamp"
	"github.com/cleave-cri/cleave/internal/node"
)

// Mark is a threshold on a filesystem.
type Mark struct {
	Signal engine.Signal `json:"signal"`
	// Text is the threshold as text.
	Text string `json:"text"`
	// Least is what has to be available: bytes or inodes, depending on the signal.
	Least uint64 `json:"least"`
	// GraceSeconds is the threshold's grace period; 0 if it acts at once.
	GraceSeconds float64 `json:"graceSeconds,omitempty"`
	Met          bool    `json:"met,omitempty"`
	// InSeconds is the time until it will be met at the present speed, nil if not within a day.
	InSeconds *float64 `json:"inSeconds,omitempty"`
}

// Inodes says that it is about inodes, not bytes.
func (m Mark) Inodes() bool { return m.Signal.Resource() == engine.Inodes }

// Thresholds are thresholds that JSON has as text, such as "nodefs.available < 10%".
type Thresholds []engine.Threshold

func (list Thresholds) texts() (out []string) {
	for _, t := range list {
		out = append(out, t.String())
	}
	return out
}

func (list Thresholds) String() string { return strings.Join(list.texts(), ", ") }

// MarshalJSON implements [json.Marshaler].
func (list Thresholds) MarshalJSON() ([]byte, error) { return json.Marshal(list.texts()) }

// UnmarshalJSON implements [json.Unmarshaler].
func (list *Thresholds) UnmarshalJSON(data []byte) error {
	var texts []string
	err := json.Unmarshal(data, &texts)
	*list = nil
	for _, text := range texts {
		if t, ok := readThreshold(text); ok {
			*list = append(*list, t)
		} else if signal, inert := strings.CutSuffix(text, ": none"); inert {
			*list = append(*list, engine.Threshold{Signal: engine.Signal(signal), Inert: true})
		}
	}
	return err
}

// Marks are the thresholds of a filesystem: cleave's where it reclaims, or else the kubelet's. Each has the time until it is
// met by the controller's rate, or else by the filesystem's forecast.
func (s Status) Marks(f FilesystemStatus) []Mark {
	var thresholds Thresholds
	if s.Reclaim != nil && len(s.Reclaim.Thresholds) > 0 { // it has none before its first pass
		thresholds = s.Reclaim.Thresholds
	} else if s.Kubelet.found() {
		thresholds = s.Kubelet.Thresholds
	}
	marks := marksOn(f, thresholds)
	for i, m := range marks {
		marks[i].InSeconds = s.secondsUntil(m, f)
	}
	return marks
}

func (s Status) secondsUntil(m Mark, f FilesystemStatus) *float64 {
	if s.Reclaim != nil {
		for _, c := range s.Reclaim.Coming {
			if c.Threshold.String() == m.Text {
				return new(c.In.Seconds())
			}
		}
	}
	if c := f.Forecast; c != nil && c.Inodes == m.Inodes() && c.InSeconds <= forecastFor.Seconds() {
		if r, _ := room(f, s.Kubelet.thresholds(), c.Inodes); r.least() == m.Least { // it is about that line alone
			return &c.InSeconds
		}
	}
	return nil
}

// marksOn are those of some thresholds that apply to a filesystem.
func marksOn(f FilesystemStatus, thresholds Thresholds) (out []Mark) {
	for _, t := range thresholds {
		capacity, available := &f.CapacityBytes, &f.AvailableBytes
		if t.Signal.Resource() == engine.Inodes {
			capacity, available = f.InodesTotal, f.InodesFree
		}
		if t.Inert || !slices.Contains(f.Roles, node.RoleOf(t.Signal)) || capacity == nil || available == nil {
			continue
		}
		o := engine.Observation{Available: int64(min(*available, math.MaxInt64)), Capacity: int64(min(*capacity, math.MaxInt64))}
		least := t.Value.Of(o.Capacity)
		out = append(out, Mark{Signal: t.Signal, Text: t.String(), Least: clamp.Uint64(least.Value()), GraceSeconds: t.Grace.Seconds(), Met: t.Met(o)})
	}
	return out
}

// readThreshold parses the output of [engine.Threshold.String]. A threshold that can't be met is
// left out.
func readThreshold(text string) (t engine.Threshold, ok bool) {
	signal, value, ok := strings.Cut(text, " < ")
	if !ok {
		return t, false
	}
	t.Signal = engine.Signal(signal)
	value, grace, soft := strings.Cut(value, " for ")
	var badGrace error
	if soft {
		t.Grace, badGrace = time.ParseDuration(grace)
	}
	if share, isShare := strings.CutSuffix(value, "%"); isShare {
		percent, err := strconv.ParseFloat(share, 64)
		t.Value.Share = float32(percent / 100)
		return t, err == nil && badGrace == nil
	}
	q, err := engine.ParseQuantity(value)
	t.Value.Quantity = &q
	return t, err == nil && badGrace == nil
}
