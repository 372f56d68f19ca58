package cluster_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

const serveUnit, snapshotterUnit = "cleave", "cleave-snapshotter"

// A soakFault kills a unit's process, or fills the disk of a folder. With neither it is a handover.
type soakFault struct{ name, kills, fills string }

func (f soakFault) String() string { return f.name }

// soakSchedule says after which pods there is a fault. The first and the last tenth have none. In
// the second half cleave's processes stay, since a new process shows no leak.
func soakSchedule(random *rand.Rand, pods int) map[int]soakFault {
	ofCleave := []soakFault{{name: "kill of serve", kills: serveUnit}, {name: "kill of the snapshotter", kills: snapshotterUnit}, {name: "handover"}}
	others := []soakFault{
		{name: "kill of containerd", kills: "containerd"}, {name: "kill of the kubelet", kills: "kubelet"},
		{name: "full image disk", fills: secondDisk}, {name: "full node disk", fills: nodeFS},
	}
	schedule := map[int]soakFault{}
	spread := func(all []soakFault, from, to int) {
		for i, at := range random.Perm(to - from)[:len(all)] {
			schedule[from+at] = all[i]
		}
	}
	// After five starts in two minutes systemd would replace serve by the pass-through.
	rounds := min(1+pods/1000, 4)
	spread(slices.Concat(slices.Repeat(ofCleave, rounds), slices.Repeat(others, rounds-rounds/2)), pods/10, pods/2)
	spread(slices.Repeat(others, rounds/2), pods/2, pods-pods/10)
	return schedule
}

// inflict returns when the node has recovered. The jobs in flight meet the fault; no other starts.
func (s *soak) inflict(f soakFault, after int) {
	<-time.After(time.Duration(s.random.Int64N(int64(time.Second))))
	s.note("%s after pod %d", f, after)
	s.mu.Lock()
	s.faults = append(s.faults, f)
	s.mu.Unlock()
	switch {
	case f.fills != "":
		s.fill(f.fills)
	case f.kills != "":
		s.replaceProcess(f.kills, "kill --kill-who=main --signal=KILL")
	default:
		s.replaceProcess(serveUnit, "reload")
	}
	s.drain()
	if f.kills == "kubelet" {
		// A kubelet that runs a new pod has judged the old ones, so no later fill is blamed for that.
		s.runJob("job-after-kill", s.images[0])
	}
	s.checkSurvivors("after the " + f.name)
}

// faultsSince returns the faults that have begun, without the first so many.
func (s *soak) faultsSince(first int) []soakFault {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.faults[first:]
}

func (s *soak) mainPID(unit string) string { return s.sh("systemctl show -P MainPID " + unit) }

// replaceProcess ends a unit's process, and leaves it to systemd to start the next.
func (s *soak) replaceProcess(unit, verb string) {
	old := s.mainPID(unit)
	want, ours := s.pids[unit]
	if ours && old != want {
		s.ok(fmt.Errorf("%s has process %s, want %s", unit, old, want))
	}
	s.sh(fmt.Sprintf(`systemctl %s %s; while [ -e /proc/%s ] || ! systemctl is-active %[2]s || ! crictl version; do sleep 1; done`, verb, unit, old))
	if ours {
		s.pids[unit] = s.mainPID(unit)
	}
}

// fill keeps a disk full to its last block until the node has DiskPressure.
func (s *soak) fill(folder string) {
	filler := folder + "/filler"
	s.ok(s.await("the node has DiskPressure", time.Second, func() bool {
		s.sh("fallocate -l 8G " + filler + " || true") // ext4 allocates what it has, and then fails
		return s.history.tainted(s.Name)
	}))
	s.sh("rm " + filler)
	must(s.t, s.await("DiskPressure has ended", time.Second, func() bool { return !s.history.tainted(s.Name) }))
	s.replaceEvicted()
}

// excuse names the way in which the fault may have failed a job; empty if it must not have.
func (f soakFault) excuse(status corev1.PodStatus) string {
	var end corev1.ContainerStateTerminated
	if all := status.ContainerStatuses; len(all) > 0 && all[0].State.Terminated != nil {
		end = *all[0].State.Terminated
	}
	switch {
	case end.ExitCode == wrongImage, end.ExitCode == usedLayer, end.ExitCode == wrongCopy:
		return ""
	case f.fills != "" && status.Reason == "Evicted":
		return "evicted or rejected"
	case f.fills == nodeFS && end.ExitCode == failedWrite:
		return "could not write"
	case (f.fills == nodeFS || f.kills != "") && end.Reason == "StartError":
		return "not started" // the kubelet does not repeat StartContainer for restartPolicy Never
	case f.kills == "containerd" && end.Reason == "Unknown" && strings.Contains(end.Message, jobDone):
		return "exit code lost" // containerd deletes a task before it stores how that has ended
	}
	return ""
}

func TestSoakExcuses(t *testing.T) {
	t.Parallel()
	kill, full := soakFault{kills: "containerd"}, soakFault{fills: nodeFS}
	type end = corev1.ContainerStateTerminated
	for name, c := range map[string]struct {
		fault   soakFault
		reason  string
		end     end
		excused bool
	}{
		"evicted on a full disk":     {full, "Evicted", end{}, true},
		"evicted after a kill":       {kill, "Evicted", end{}, false},
		"evicted with a wrong image": {full, "Evicted", end{ExitCode: wrongImage}, false},
		"no write to the full disk":  {full, "", end{ExitCode: failedWrite}, true},
		"no write to the other disk": {soakFault{fills: secondDisk}, "", end{ExitCode: failedWrite}, false},
		"no start during a kill":     {kill, "", end{Reason: "StartError"}, true},
		"no start during a handover": {soakFault{}, "", end{Reason: "StartError"}, false},
		"lost after its work":        {kill, "", end{Reason: "Unknown", Message: jobDone}, true},
		"lost during its work":       {kill, "", end{Reason: "Unknown"}, false},
	} {
		status := corev1.PodStatus{Reason: c.reason, ContainerStatuses: []corev1.ContainerStatus{{State: corev1.ContainerState{Terminated: &c.end}}}}
		if got := c.fault.excuse(status); (got != "") != c.excused {
			t.Errorf("%s: the excuse is %q, want one: %t", name, got, c.excused)
		}
	}
}
