package node

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/orphan"
	"github.com/cleave-cri/cleave/fsstats/writes"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
)

type deletedFiles struct {
	orphan.Sum
	largest []KnownUsage
}

// deletedOn finds the deleted files on a disk that no single pod's end frees. Each counts once: for the host's oldest
// process that has it open, which passed it on, else for the first of the containers of several pods.
func deletedOn(ctx context.Context, disk writes.Disk, containers []orphan.Holder, ofHost []int) map[writes.Writer]deletedFiles {
	pids := map[writes.Writer][]int{}
	for _, pid := range ofHost {
		if w := writes.WriterOf(pid); w.Container == "" {
			pids[w] = append(pids[w], pid)
		}
	}
	users := slices.SortedFunc(maps.Keys(pids), func(a, b writes.Writer) int { return cmp.Compare(slices.Min(pids[a]), slices.Min(pids[b])) })
	var holders []orphan.Holder
	for i, w := range users {
		holders = append(holders, orphan.Holder{ID: strconv.Itoa(i), PIDs: pids[w]})
	}
	report, _ := orphan.Find(ctx, append(holders, containers...), orphan.Options{Memory: []fsstats.Device{disk.Device}}) //nolint:errcheck // only at the end
	out := map[writes.Writer]deletedFiles{}
	for i, w := range users {
		place := orphan.Place{Holder: strconv.Itoa(i), Device: disk.Device}
		found := deletedFiles{Sum: report.Sums[place]}
		for _, f := range report.Files {
			if f.Place == place && len(found.largest) < 3 {
				found.largest = append(found.largest, KnownUsage{Path: f.Name, Bytes: clamp.Uint64(f.Bytes), Inodes: 1, Note: fmt.Sprintf("deleted, open in process %d", f.PID)})
			}
		}
		if found.Bytes >= leastWritten.bytes {
			out[w] = found
		}
	}
	for place, sum := range report.Shared {
		if place.Device == disk.Device && sum.Bytes >= leastWritten.bytes {
			out[writes.Writer{Container: place.Holder}] = deletedFiles{Sum: sum}
		}
	}
	return out
}
