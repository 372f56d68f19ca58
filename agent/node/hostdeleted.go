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
)

type deletedFiles struct {
	orphan.Sum
	largest []KnownUsage
}

// deletedOn finds the deleted files on a disk that processes of the host have open, and those in hostPaths
// that containers only read. A file that several have open counts once: for a container that writes it, else
// for the host's oldest process, which passed it on, else for a container that reads it.
func (t *tracker) deletedOn(ctx context.Context, host Host, disk writes.Disk, ofHost []int) map[writes.Writer]deletedFiles {
	pids := map[writes.Writer][]int{}
	for _, pid := range ofHost {
		if w := writes.WriterOf(pid); w.Container == "" {
			pids[w] = append(pids[w], pid)
		}
	}
	users := slices.SortedFunc(maps.Keys(pids), func(a, b writes.Writer) int { return cmp.Compare(slices.Min(pids[a]), slices.Min(pids[b])) })
	var holders []orphan.Holder
	for _, id := range slices.Sorted(maps.Keys(host.mountedAt)) { // openFiles counts what is found for these
		w := writes.Writer{Container: id}
		users, pids[w] = append(users, w), t.o.Processes(id)
		holders = append(holders, orphan.Holder{ID: id, PIDs: pids[w]})
	}
	for i, w := range users {
		holders = append(holders, orphan.Holder{ID: strconv.Itoa(i), PIDs: pids[w]})
	}
	report, _ := orphan.Find(ctx, holders, orphan.Options{Memory: []fsstats.Device{disk.Device}, Skip: host.onlyReads}) //nolint:errcheck // only at the end
	out := map[writes.Writer]deletedFiles{}
	for i, w := range users {
		place := orphan.Place{Holder: strconv.Itoa(i), Device: disk.Device}
		found := deletedFiles{Sum: report.Sums[place]}
		for _, f := range report.Files {
			if f.Place == place && len(found.largest) < 3 {
				found.largest = append(found.largest, KnownUsage{Path: f.Name, Bytes: unsigned(f.Bytes), Inodes: 1, Note: fmt.Sprintf("deleted, open in process %d", f.PID)})
			}
		}
		if found.Bytes >= leastWritten.bytes {
			out[w] = found
		}
	}
	return out
}
