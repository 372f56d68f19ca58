package node

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/agent/node/owners"
	"github.com/cleave-cri/cleave/fsstats/hint"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/fsstats/orphan"
	"github.com/cleave-cri/cleave/fsstats/writes"
)

// leastWritten is what a writer has to have to be named: nearly every process writes something.
var leastWritten = amount{bytes: 256 << 10, inodes: 64}

// written is what a tracker has found on its filesystem.
type written struct {
	files writes.Files
	// deleted are the deleted files that processes outside of pods have open, or that containers only
	// read, by who has them open.
	deleted map[writes.Writer]deletedFiles
	// pods maps each container that has written to its pod, also after the container is gone.
	pods map[string]Owner
	// explained is what known writers had at the last measurement.
	explained amount
	// preallocated is how much of it lay past the ends of their files, by the UID or else the name of each.
	preallocated map[string]int64
	// problem is why the last trace failed.
	problem string
}

// share tells the entries of a filesystem's writers apart.
type share struct {
	owner Owner
	class string
	// hostPath is the one that a pod has written through.
	hostPath string
}

// measure measures what the writers have, all or only in active folders, and returns it as entries of the ledger.
func (w *written) measure(ctx context.Context, known *lookups, host Host, disk writes.Disk, fs index.FS, all bool) (out Ledger) {
	measure := writes.MeasureActive[share]
	if all {
		measure = writes.Measure[share]
	}
	began, pods := time.Now(), map[string]Owner{}
	ownerOf := func(writer writes.Writer) (_ Owner, gone bool) {
		if pod := known.pods[writer.Container]; pod != nil && writer.Container != "" {
			pods[writer.Container] = *pod
			return *pod, false
		}
		pod, was := w.pods[writer.Container]
		if !was {
			return Owner{Name: nameOf(writer)}, false
		}
		if pods[writer.Container] = pod; known.pods[pod.UID] != nil && !known.ended[pod.UID] {
			return pod, false
		}
		return Owner{Name: pod.String() + " (gone)"}, true
	}
	usages, _ := measure(ctx, &w.files, disk, func(folder string, writers []writes.Writer) share { //nolint:errcheck // only at the end
		var present, gone []Owner
		s := share{class: ClassHost}
		for _, writer := range writers {
			if owner, isGone := ownerOf(writer); isGone {
				gone = append(gone, owner)
			} else {
				present = append(present, owner)
			}
			if _, ofPod := pods[writer.Container]; ofPod {
				s.class = ClassHostPath
			}
		}
		if len(present) == 0 { // otherwise a pod has taken over from its predecessor
			present = gone
		}
		s.owner = oneOf(present, HolderUnknown)
		for _, p := range host.MountersOf(folder) {
			if p.Pod == s.owner {
				s.hostPath = cmp.Or(s.hostPath, p.Path)
			}
		}
		return s
	})
	add := func(s share, folder string, has amount, largest []KnownUsage) {
		part := &index.PartView{Name: strings.TrimSpace(s.class + " " + s.hostPath), FS: fs, Unmoved: time.Now()}
		part.Figure = &index.Figure{Bytes: has.bytes, Inodes: has.inodes, Started: began, Finished: part.Unmoved, How: "writers"}
		if has.exceeds(amount{}, leastWritten) {
			out = append(out, Entry{
				Key: index.Key{Kind: owners.Writer, ID: cmp.Or(s.owner.UID, s.owner.Name), Part: part.Name}, Part: part, FS: fs, Device: disk.Device, Located: true,
				Owner: &s.owner, Class: s.class, Name: s.hostPath, Folder: folder, Largest: largest,
			})
		}
	}
	w.preallocated = map[string]int64{}
	for s, u := range usages {
		w.preallocated[cmp.Or(s.owner.UID, s.owner.Name)] += u.Preallocated
		var largest []KnownUsage
		for _, item := range u.Largest {
			largest = append(largest, KnownUsage{Path: item.Path, Bytes: unsigned(item.Bytes), Inodes: unsigned(item.Inodes)})
		}
		add(s, u.Path, amount{u.Bytes, u.Inodes}, largest)
	}
	for writer, files := range w.deleted {
		name := nameOf(writer)
		if pod := known.pods[writer.Container]; pod != nil && writer.Container != "" {
			name = pod.String() + OnlyReads
		}
		add(share{owner: Owner{Name: name}, class: ClassHostOpen}, "", amount{files.Bytes, files.Files}, files.largest)
	}
	named := out.where(func(e *Entry) bool { return e.Owner.Name != HolderUnknown }).total()
	w.pods, w.explained = pods, amount{signed(named.Bytes), signed(named.Inodes)}
	return out
}

// ContainerPrefix begins the name of a writer that is a container of no known pod.
const ContainerPrefix = "container "

// nameOf names a writer that is no pod.
func nameOf(w writes.Writer) string {
	switch {
	case w.Container != "":
		return ContainerPrefix + w.Container[:min(len(w.Container), 12)]
	case w.Command == "":
		return cmp.Or(w.Unit, HolderUnknown)
	case w.Unit == "":
		return "process " + w.Command
	}
	return "process " + w.Command + " in " + w.Unit
}

// oneOf is the owner of what any of some owners may have written, or the one of that name if there are none.
func oneOf(list []Owner, otherwise string) Owner {
	slices.SortFunc(list, func(a, b Owner) int { return cmp.Or(cmp.Compare(a.String(), b.String()), cmp.Compare(a.UID, b.UID)) })
	switch list = slices.Compact(list); len(list) {
	case 0:
		return Owner{Name: otherwise}
	case 1:
		return list[0]
	}
	var names []string
	for _, o := range list {
		names = append(names, o.String())
	}
	return Owner{Name: "one of " + strings.Join(firstNames(names), ", ")}
}

// firstNames shortens a list of names.
func firstNames(names []string) []string {
	const most = 3
	if len(names) <= most {
		return names
	}
	return append(names[:most-1:most-1], fmt.Sprintf("%d more", len(names)-most+1))
}

// search looks for the writers that no trace has seen: by open files, and by what pods have written
// in all. Less than leastBytes is not looked for.
func (t *tracker) search(ctx context.Context, s *State, disk writes.Disk, leastBytes int64) {
	t.searchOpen(ctx, s, disk)
	t.claimHostPaths(ctx, s, disk, leastBytes)
}

// searchOpen looks for writers by their open files.
func (t *tracker) searchOpen(ctx context.Context, s *State, disk writes.Disk) {
	all, _ := orphan.AllProcesses() //nolint:errcheck // then none is found
	inPods := map[int]bool{os.Getpid(): true}
	for _, c := range s.Workloads.Containers {
		for _, pid := range t.o.Processes(c.ID) {
			inPods[pid] = true
		}
	}
	ofHost := slices.DeleteFunc(all, func(pid int) bool { return inPods[pid] })
	disk.AddOpenFiles(ctx, &t.files, ofHost, "/", "/")
	for _, p := range s.Host.HostPaths {
		if p.Spot.Device == disk.Device {
			disk.AddOpenFiles(ctx, &t.files, t.o.Processes(p.Container.ID), p.Path, p.At)
		}
	}
	t.deleted = t.deletedOn(ctx, s.Host, disk, ofHost)
}

// claimHostPaths gives the new files in a hostPath to the containers that have it mounted and have
// written at least that much beyond their pod's known usage (write_bytes, proc_pid_io(5)). It says whether
// there were any.
func (t *tracker) claimHostPaths(ctx context.Context, s *State, disk writes.Disk, leastBytes int64) bool {
	held := Group(s.Ledger, func(e *Entry) (string, bool) { return e.Owner.UID, e.Owner.UID != "" })
	type claim struct {
		container string
		files     []writes.Item
	}
	var claims []claim
	for _, p := range s.Host.HostPaths {
		if p.Spot.Device != disk.Device || !p.Container.Running {
			continue
		}
		wrote, _ := hint.OfProcesses(t.o.Processes(p.Container.ID))
		spare := signed(wrote) - signed(held[p.Pod.UID].Bytes)
		if spare < leastBytes {
			continue
		}
		// A block that is hardly used takes as much space as a full one.
		if files, bytes := disk.Unclaimed(ctx, &t.files, p.Path, p.Container.CreatedAt); bytes >= leastBytes && bytes <= spare+spare/10 {
			claims = append(claims, claim{p.Container.ID, files})
		}
	}
	for _, c := range claims { // only now, so that several containers can claim a file
		for _, file := range c.files {
			t.files.Add(disk, file.Path, writes.Writer{Container: c.container})
		}
	}
	return len(claims) > 0
}
