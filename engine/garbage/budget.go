package garbage

import (
	"cmp"
	"slices"
)

// PodLogs are the logs of one pod.
type PodLogs struct {
	UID string
	// WrittenBytes are the bytes of the files that are still being written; they stay.
	WrittenBytes int64
	// Rotated are the files that can be deleted.
	Rotated []LogFile
}

func (p PodLogs) bytes() int64 {
	sum := p.WrittenBytes
	for _, f := range p.Rotated {
		sum += f.Bytes
	}
	return sum
}

// LogBudget picks rotated logs to delete so that all logs of a node fit into a budget (GAP-36); the
// kubelet limits each container but not the total. Shares are fair: each pod has the same, and what
// one pod does not need is shared by the others. For a pod above its share the oldest files are
// deleted, as many as necessary. Nothing is deleted while all logs together fit.
//
// Only the simulator uses it; `cleave serve` has no such budget.
func LogBudget(pods []PodLogs, budgetBytes int64) []LogFile {
	var total int64
	for _, p := range pods {
		total += p.bytes()
	}
	if total <= budgetBytes {
		return nil
	}
	share := fairShare(pods, budgetBytes)
	var out []LogFile
	for _, p := range slices.SortedFunc(slices.Values(pods), func(a, b PodLogs) int { return cmp.Compare(a.UID, b.UID) }) {
		out = append(out, RotatedLogs(p.Rotated, p.bytes()-share)...)
	}
	return out
}

// fairShare is the largest equal share that fits the budget: smaller pods keep all they have, the
// rest is divided.
func fairShare(pods []PodLogs, budgetBytes int64) int64 {
	sizes := make([]int64, len(pods))
	for i, p := range pods {
		sizes[i] = p.bytes()
	}
	slices.Sort(sizes)
	for i, size := range sizes {
		if share := budgetBytes / int64(len(sizes)-i); size > share {
			return max(0, share)
		}
		budgetBytes -= size
	}
	return budgetBytes
}
