package health

import (
	"context"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

const (
	// stalledAfter is for how long a device with requests may complete none. A busy one completes some all the time.
	stalledAfter = 10 * time.Second
	// sampleEvery is how often the counters of such a device are read meanwhile.
	sampleEvery = 20 * time.Millisecond
)

// stall is a device that has had requests, and the same count of completed ones, since some time.
type stall struct {
	completed uint64
	since     time.Time
}

// stalledDevices returns since when each stalled device has been so. It waits until each device is idle, has completed a
// request, or has been silent for long enough.
func (k *check) stalledDevices(ctx context.Context, devices []fsstats.Device) map[fsstats.Device]time.Time {
	before := k.stalls
	k.stalls = map[fsstats.Device]stall{}
	for _, device := range devices {
		completed, pending := requestsOf(readText(sysfsOf(device) + "/stat"))
		if pending == 0 {
			continue
		}
		k.stalls[device] = stall{completed, time.Now()}
		if earlier, known := before[device]; known && earlier.completed == completed {
			k.stalls[device] = earlier
		}
	}
	for k.anyStallIsYoung() && wait.For(ctx, sampleEvery, nil) {
		maps.DeleteFunc(k.stalls, func(device fsstats.Device, s stall) bool {
			completed, pending := requestsOf(readText(sysfsOf(device) + "/stat"))
			return pending == 0 || completed != s.completed
		})
	}
	stalled := map[fsstats.Device]time.Time{}
	for device, s := range k.stalls {
		stalled[device] = s.since
	}
	return stalled
}

func (k *check) anyStallIsYoung() bool {
	for _, s := range k.stalls {
		if time.Since(s.since) < stalledAfter {
			return true
		}
	}
	return false
}

// requestsOf reads the counters of a block device (Documentation/block/stat.rst).
func requestsOf(stat string) (completed, pending uint64) {
	const reads, writes, inFlight, discards, flushes = 0, 4, 8, 11, 15
	for i, field := range strings.Fields(stat) {
		count, _ := strconv.ParseUint(field, 10, 64) //nolint:errcheck // the kernel prints numbers
		switch i {
		case reads, writes, discards, flushes:
			completed += count
		case inFlight:
			pending = count
		}
	}
	return completed, pending
}
