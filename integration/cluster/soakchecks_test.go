package cluster_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/garbage/orphans"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// scrape returns the series of cleave's metrics, a line each.
func (s *soak) scrape() []string {
	text, err := readMetrics(s.t.Context(), s.Node)
	s.ok(err)
	return slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool { return line == "" || line[0] == '#' })
}

// total adds up the series that have all these parts.
func (s *soak) total(series []string, parts ...string) (sum int64) {
	for _, line := range series {
		if !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) }) {
			sum += s.parse(line[strings.LastIndexByte(line, ' ')+1:])
		}
	}
	return sum
}

func (s *soak) parse(text string) int64 {
	s.t.Helper()
	value, err := strconv.ParseFloat(text, 64)
	s.ok(err)
	return int64(value)
}

// ask decodes the answer of one of cleave's commands, and returns its text.
func (s *soak) ask(command string, into any) string {
	s.t.Helper()
	text := s.sh("cleave " + command + " -o json")
	s.ok(json.Unmarshal([]byte(text), into))
	return text
}

// checkReclaim checks that cleave has deleted images, and has ended no pod: only the host fills disks.
func (s *soak) checkReclaim() {
	var deleted int64
	s.ok(s.await("cleave has deleted an image", 5*time.Second, func() bool {
		deleted = s.total(s.scrape(), "cleave_deletions_total{", `kind="`+string(engine.UnusedImages)+`"`)
		return deleted > 0
	}))
	s.note("the last process of serve has deleted %d images", deleted)
	requests, err := s.cluster.Requests(s.Name)
	s.ok(err)
	for _, r := range requests {
		if !strings.HasPrefix(r.UserAgent, "kubelet/") {
			s.t.Errorf("cleave has changed a pod: %v", r)
		}
	}
}

// checkFigures compares the figures of both processes with du, to the byte. They have to agree at
// one moment, since cleave may still be deleting images.
func (s *soak) checkFigures() {
	var lines []string
	s.ok(s.await("cleave's figures equal du's", 10*time.Second, func() bool {
		var status snapshotter.Status
		s.ask("snapshotter status", &status)
		series, equal := s.scrape(), true
		class := func(role string, names ...string) (sum int64) {
			for _, name := range names {
				sum += s.total(series, "cleave_filesystem_class_used_bytes{", `role="`+role+`"`, `class="`+name+`"`)
			}
			return sum
		}
		lines = nil
		for _, f := range []struct {
			name, folders string
			bytes         int64
		}{
			{"snapshotter, image layers", soakImageRoot + "/snapshots/*", status.Store.Image.Layers.Bytes},
			{"snapshotter, writable layers", soakContainerRoot + "/snapshots/*", status.Store.Container.Writable.Bytes},
			{"serve, image layers", soakImageRoot + "/snapshots/*", class("imagefs", node.ClassImages)},
			{"serve, writable layers", soakContainerRoot + "/snapshots/*", class("containerfs", node.ClassContainers, node.ClassSandboxes, node.ClassOther)},
			{"serve, content store", "/var/lib/containerd/io.containerd.content.v1.content", class("content", node.ClassContent)},
			{"serve, logs", "/var/log/pods/*", class("logs", node.ClassLogs)},
		} {
			want := s.parse(s.sh("{ du -scxB1 " + f.folders + " || true; } | tail -1 | cut -f1"))
			equal = equal && f.bytes == want
			lines = append(lines, fmt.Sprintf("%-30s %10d, du %10d", f.name, f.bytes, want))
		}
		return equal
	}))
	s.note("bytes:\n%s", strings.Join(lines, "\n"))
}

// expireLeases does what containerd would do a day later: one that is killed while it creates a container leaves the new,
// empty layer under a lease (CTD-148).
func (s *soak) expireLeases() {
	leases := strings.Fields(s.sh(`ctr -n k8s.io leases ls --quiet 'labels."containerd.io/gc.expire"' 2>/dev/null`))
	s.note("containerd has left %d leases that expire", len(leases))
	if len(leases) > 0 {
		s.sh("ctr -n k8s.io leases rm --sync " + strings.Join(leases, " "))
	}
}

// orphanedLeases counts the leases of sandboxes that containerd did not get to store (CTD-148). Any other orphan is an
// error, but for a mount that only the end of a stuck `runc init` would free (CTD-147).
func (s *soak) orphanedLeases() (count int) {
	var found orphans.List
	if text := s.ask("orphans", &found); len(found.Volumes)+len(found.Problems) > 0 || found.Unread {
		s.t.Errorf("cleave orphans finds something:\n%s", text)
	}
	stuck := strings.Fields(s.sh(`for p in /proc/[0-9]*; do if grep -qs '^runc:\[' $p/comm; then readlink $p/cwd; fi; done`))
	for _, o := range found.Orphans {
		switch {
		case o.Kind == inventory.OrphanLease:
			count++
		case slices.Contains(stuck, o.ID):
			s.note("containerd has left a `runc init` in %s", o.ID)
		default:
			s.t.Errorf("cleave orphans finds %s %s: %s", o.Kind, o.ID, o.Proof)
		}
	}
	s.note("%d orphans, %d of them leases", len(found.Orphans), count)
	return count
}

// checkLeftovers comes last, because it deletes, and stops the snapshotter.
func (s *soak) checkLeftovers() {
	if leases, faults := s.orphanedLeases(), len(s.faultsSince(0)); leases > faults {
		s.t.Errorf("%d faults do not explain %d orphaned leases", faults, leases)
	} else if leases > 0 {
		if said := s.sh("cleave prune --yes"); s.orphanedLeases() > 0 {
			s.t.Errorf("a prune leaves orphaned leases:\n%s", said)
		}
	}
	s.expireLeases()
	var status snapshotter.Status
	text := s.ask("snapshotter status", &status)
	images, containers := status.Store.Image, status.Store.Container
	s.note("%d image layers, %d writable layers", images.Layers.Count, containers.Writable.Count)
	if want := 2 * len(s.witnesses); containers.Writable.Count != want || images.Extractions.Count+containers.Views.Count > 0 {
		s.t.Errorf("want only image layers, and the %d writable layers of the witnesses and their sandboxes:\n%s", want, text)
	}
	for _, problem := range status.Problems() {
		s.t.Error("the snapshotter says:", problem)
	}
	s.ok(s.await("the trash is empty", 5*time.Second, func() bool {
		var now snapshotter.Status
		s.ask("snapshotter status", &now)
		return now.Store.Image.Trash.Entries+now.Store.Container.Trash.Entries == 0
	}))
	const units = snapshotterUnit + ".socket " + snapshotterUnit
	s.note("snapshotter check: %s", s.sh("systemctl stop "+units+"; cleave snapshotter check"))
	s.sh("systemctl start " + units)
}

// checkNothingIsBroken: kills and full disks break no storage.
func (s *soak) checkNothingIsBroken() {
	var status struct{ Findings []printedFinding }
	s.ask("status", &status)
	for _, f := range status.Findings {
		if f.Broken {
			s.t.Errorf("storage is called broken: %s", f.Summary)
		}
	}
}

// checkConditionStayedFalse goes by cleave's log, which has each change of the node's condition.
func (s *soak) checkConditionStayedFalse() {
	isFalse := func(c corev1.NodeCondition) bool { return c.Type == storageBroken && c.Status == corev1.ConditionFalse }
	if conditions := s.history.node(s.Name).Status.Conditions; !slices.ContainsFunc(conditions, isFalse) {
		s.t.Errorf("%s is not false: %v", storageBroken, conditions)
	}
	if changes := s.sh("journalctl -u " + serveUnit + " -o cat | grep -F " + string(storageBroken) + " | grep -F 'has changed' || true"); changes != "" {
		s.t.Errorf("%s has changed:\n%s", storageBroken, changes)
	}
}
