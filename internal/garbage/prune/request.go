package prune

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/reclaim"
)

// Request says what may be deleted. The zero value allows the default kinds.
type Request struct {
	// Include are some of [Optional].
	Include   []string
	Free      Target
	OlderThan Age
}

// Validate refuses an unknown kind.
func (r Request) Validate() error {
	for _, name := range r.Include {
		if _, ok := kinds[reclaim.Kind(name)]; !ok {
			return fmt.Errorf("--include %q: choose from %s", name, strings.Join(Optional(), ", "))
		}
	}
	return nil
}

// lacks are the kinds that would have to be included for an item.
func (r Request) lacks(g reclaim.Garbage) (names []string) {
	for _, k := range []reclaim.Kind{g.Also, g.Kind} {
		if k != "" && !has(k, byDefault) && !slices.Contains(r.Include, string(k)) {
			names = append(names, string(k))
		}
	}
	return names
}

// Target is how much of each disk should be available: a share of its space and inodes, or an amount of space. The
// zero value is no target. It is the value of a flag.
type Target struct {
	text    string
	percent float64
	bytes   int64
}

var amountForm = regexp.MustCompile(`^[0-9]{1,6}(\.[0-9]+)?(Ki|[MGT]i?)$`)

// Set parses "20%" or "10Gi".
func (t *Target) Set(text string) error {
	*t = Target{text: text}
	if number, ok := strings.CutSuffix(text, "%"); ok {
		if percent, err := strconv.ParseFloat(number, 64); err == nil && percent > 0 && percent <= 100 {
			t.percent = percent
		}
	} else if amount := strings.TrimSuffix(text, "B"); amountForm.MatchString(amount) {
		t.bytes = new(resource.MustParse(amount)).Value()
	}
	if t.percent == 0 && t.bytes == 0 {
		return errors.New("give a share such as 20%, or an amount such as 10Gi")
	}
	return nil
}

func (t *Target) String() string { return t.text }

// Type names the value in the help.
func (*Target) Type() string { return "target" }

// missing is what a filesystem lacks for the target.
func (t Target) missing(f fsstats.Filesystem) (a Amount) {
	a.Bytes = max(t.bytes, int64(float64(f.CapacityBytes)*t.percent/100)) - int64(f.AvailableBytes)
	if a.Bytes > 0 {
		a.Bytes += f.UsedReserveBytes()
	}
	if f.InodesTotal != nil && f.InodesFree != nil {
		a.Inodes = int64(float64(*f.InodesTotal)*t.percent/100) - int64(*f.InodesFree)
	}
	return a
}

// Age is a duration that may be given in days. It is the value of a flag.
type Age time.Duration

// Set parses "12h" or "7d".
func (a *Age) Set(text string) error {
	d, err := time.ParseDuration(text)
	if number, ok := strings.CutSuffix(text, "d"); ok {
		var days uint64
		days, err = strconv.ParseUint(number, 10, 16)
		d = time.Duration(days) * 24 * time.Hour
	}
	if err != nil || d < 0 {
		return errors.New("give an age such as 12h or 7d")
	}
	*a = Age(d)
	return nil
}

func (a *Age) String() string {
	if *a == 0 {
		return ""
	}
	return time.Duration(*a).String()
}

// Type names the value in the help.
func (*Age) Type() string { return "age" }
