package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/fsstats/writes"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/node/owners"
)

// leastWritten is what a writer has to have to be named: nearly every process writes something.
var leastWritten = amount{bytes: 256 << 10, inodes: 64}

// written is what a tracker has found on its filesystem.
type written struct {
	files writes.Files
	// deleted are the deleted files that processes outside of pods have open, or several
	// pods, by who has them open.
	deleted map[writes.Writer]deletedFiles
	// pods maps each container that has written to its pod, also after the container is gone.
	pods map[string]author
	// counts are those of the last measurement. unproved is by how much pods' files have grown without a write that was seen.
	counts   map[share]shareCount
	unproved amount
	// explained is what known writers had at the last measurement.
	explained amount
	// preallocated is how much of it lay past the ends of their files, by the UID or else the name of each.
	preallocated map[string]int64
}

// share tells the entries of a filesystem's writers apart.
type share struct {
	owner Owner
	class string
	// hostPath is the one that a pod has written through.
	hostPath string
	workload string
}

// shareCount is what a share has in a folder, and all that its writer was seen to add.
type shareCount struct {
	folder string
	// container is one that has written some of it alone; empty if there is none.
	container    string
	has, written amount
}

// count adds a measurement to the counts. What a container wrote before its pod and its hostPath were known follows it to
// its next share: no ledger may have seen the last one. It follows to no other owner, for whom it would be proof again.
func (w *written) count(usages map[share]*writes.Usage, containers map[share]string, shareOf func(string, []writes.Writer) share) {
	before := map[share]shareCount{}
	for s, c := range w.counts {
		if usages[s] == nil && c.container != "" && s.hostPath == "" {
			if next := shareOf(c.folder, []writes.Writer{{Container: c.container}}); s.class == ClassHost || next.owner == s.owner {
				s = next
			}
		}
		before[s] = shareCount{has: before[s].has.plus(c.has), written: before[s].written.plus(c.written)}
	}
	w.counts = make(map[share]shareCount, len(usages))
	for s, u := range usages {
		was, has, added := before[s], amount{u.Bytes, u.Inodes}, amount{u.AddedBytes, u.AddedInodes}
		if !was.has.exceeds(amount{}, leastWritten) { // it had no entry
			was.written = was.written.atMost(was.has)
		}
		if w.counts[s] = (shareCount{u.Path, containers[s], has, was.written.plus(added)}); s.class == ClassHostPath {
			w.unproved = w.unproved.plus(has.minus(was.has).minus(added).atLeast(amount{}))
		}
	}
}

// measure measures what the writers have, all or only in active folders, and returns it as entries of the ledger.
func (w *written) measure(ctx context.Context, known *lookups, host Host, disk writes.Disk, fs index.FS, all bool) (out Ledger) {
	measure := writes.MeasureActive[share]
	if all {
		measure = writes.Measure[share]
	}
	began, pods, containers := time.Now(), map[string]author{}, map[share]string{}
	shareOf := func(folder string, writers []writes.Writer) share {
		s, authors := share{class: ClassHost}, make([]author, len(writers))
		for i, writer := range writers {
			a, ofPod := w.pods[writer.Container]
			if pod := known.pods[writer.Container]; pod != nil && writer.Container != "" {
				a, ofPod = known.authors[pod.UID], true
			}
			if authors[i] = a; ofPod {
				pods[writer.Container], s.class = a, ClassHostPath
			} else {
				authors[i].Owner = hostOwner(writer)
			}
		}
		s.owner, s.workload = known.authorOf(authors, HolderUnknown)
		for _, p := range host.MountersOf(folder) {
			if p.Pod == s.owner {
				s.hostPath = cmp.Or(s.hostPath, p.Path)
			}
		}
		if len(writers) == 1 {
			containers[s] = writers[0].Container
		}
		return s
	}
	usages, _ := measure(ctx, &w.files, disk, shareOf) //nolint:errcheck // only at the end
	w.count(usages, containers, shareOf)
	add := func(s share, folder string, has amount, largest []KnownUsage) {
		part := &index.PartView{Name: strings.TrimSpace(s.class + " " + s.hostPath), FS: fs, Unmoved: time.Now()}
		part.Figure = &index.Figure{Bytes: has.bytes, Inodes: has.inodes, Started: began, Finished: part.Unmoved, How: "writers"}
		if has.exceeds(amount{}, leastWritten) {
			out = append(out, Entry{
				Key: index.Key{Kind: owners.Writer, ID: cmp.Or(s.owner.UID, s.owner.Name), Part: part.Name}, Part: part, FS: fs, Device: disk.Device, Located: true,
				Owner: &s.owner, Class: s.class, Name: s.hostPath, Folder: folder, Largest: largest, workload: s.workload, written: w.counts[s].written,
			})
		}
	}
	w.preallocated = map[string]int64{}
	for s, u := range usages {
		w.preallocated[cmp.Or(s.owner.UID, s.owner.Name)] += u.Preallocated
		var largest []KnownUsage
		for _, item := range u.Largest {
			largest = append(largest, KnownUsage{Path: item.Path, Bytes: clamp.Uint64(item.Bytes), Inodes: clamp.Uint64(item.Inodes)})
		}
		add(s, u.Path, amount{u.Bytes, u.Inodes}, largest)
	}
	for writer, files := range w.deleted {
		owner := hostOwner(writer)
		if pod := known.pods[writer.Container]; pod != nil && writer.Container != "" {
			owner = Owner{Name: pod.String() + " and other pods"}
		}
		add(share{owner: owner, class: ClassHostOpen}, "", amount{files.Bytes, files.Files}, files.largest)
	}
	named := out.where(func(e *Entry) bool { return e.Owner.Name != HolderUnknown }).total()
	w.pods, w.explained = pods, named.amount()
	return out
}

// hostOwner is a writer that is no pod.
func hostOwner(w writes.Writer) Owner {
	o := Owner{Name: "process " + w.Command + " in " + w.Unit, Writer: assessment.Service}
	switch {
	case w.Container != "":
		return Owner{Name: "container " + w.Container[:min(len(w.Container), 12)], Writer: assessment.Container}
	case w.Command == "" && w.Unit == "":
		return Owner{Name: HolderUnknown}
	case w.Command == "":
		o.Name = w.Unit
	case w.Unit == "":
		o.Name = "process " + w.Command
	}
	if w.Command == "cleave" || w.Unit == "cleave.service" { // this process, or the other one in a handover
		o.Writer = assessment.Cleave
	}
	return o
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
	writer := assessment.Service
	for _, o := range list {
		if names = append(names, o.String()); o.Writer == "" && o.Name != HolderUnknown {
			writer = ""
		}
	}
	return Owner{Name: "one of " + strings.Join(firstNames(names), ", "), Writer: writer}
}

// firstNames shortens a list of names.
func firstNames(names []string) []string {
	const most = 3
	if len(names) <= most {
		return names
	}
	return append(names[:most-1:most-1], fmt.Sprintf("%d more", len(names)-most+1))
}
