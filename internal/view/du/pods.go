package du

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/orphan"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/snapshot"
)

// Finder finds the largest folders and files of a pod that a request names.
type Finder struct {
	Searcher
	// WholeHostPaths has the hostPaths searched that only the pod mounts, if it is not known to have written there. That
	// is for a process that has not traced the past writes.
	WholeHostPaths bool
	state          func() *node.State
	// processes lists the processes of a running container; where returns the filesystem of a path.
	processes func(container string) []int
	where     func(path string) (fsstats.Filesystem, error)
}

// NewFinder returns a Finder for the pods of a node state.
func NewFinder(state func() *node.State, processes func(container string) []int, where func(path string) (fsstats.Filesystem, error)) *Finder {
	return &Finder{state: state, processes: processes, where: where}
}

// Find finds them, for the control socket.
func (f *Finder) Find(ctx context.Context, r Request) (any, error) {
	r, err := r.Settled()
	if err != nil {
		return nil, fmt.Errorf("look for what takes most: %w", err)
	}
	s := f.state()
	if s.ReadAt.IsZero() || !s.Listed {
		return nil, errors.New("look for what takes most: it is not known yet which pods there are: ask again in some seconds")
	}
	r = r.among(s)
	who, err := podNamed(s, r)
	if err != nil {
		return nil, err
	}
	report := Report{Namespace: who.namespace, Pod: who.name, UID: who.uid, Container: r.Container}
	places := placesOf(s, who, r.Container)
	if s.Support == snapshot.CRIOnly {
		report.Notes = append(report.Notes, "This runtime offers only the CRI: a writable layer is searched only if its container was seen running on overlayfs.")
	}
	if r.Container == "" {
		places = append(places, report.addHostPaths(s, f.WholeHostPaths)...)
	}
	return f.Search(ctx, r, report, places, f.open(who, r))
}

// among takes a pod and a container for a namespace and a pod, if the node has no pod of the first name.
func (r Request) among(s *node.State) Request {
	named := func(sandbox node.Sandbox) bool { return sandbox.Name == r.Pod || sandbox.UID == r.Pod }
	if r.Container == "" || r.Namespace != "" && r.Namespace != r.Pod {
		return r
	}
	inNamespace := func(sandbox node.Sandbox) bool { return sandbox.Namespace == r.Pod && sandbox.Name == r.Container }
	who, _ := podNamed(s, r) //nolint:errcheck // it has no containers then
	if slices.ContainsFunc(who.Containers, func(c node.Container) bool { return c.Name == r.Container }) {
		return r
	}
	if slices.ContainsFunc(s.Workloads.Sandboxes, inNamespace) || !slices.ContainsFunc(s.Workloads.Sandboxes, named) && !hasFolders(s, r.Pod) {
		r.Namespace, r.Pod, r.Container = r.Pod, r.Container, ""
	}
	return r
}

// HasHostPaths says whether the pod of a request has any.
func HasHostPaths(s *node.State, r Request) bool {
	who, err := podNamed(s, r.among(s))
	return err == nil && slices.ContainsFunc(s.Host.HostPaths, func(p node.HostPath) bool { return p.Pod.UID == who.uid })
}

// addHostPaths adds what the pod is known to have written to its hostPaths. Others may have written the rest. With whole
// it returns those to search all the same.
func (r *Report) addHostPaths(s *node.State, whole bool) (search []Place) {
	written := map[string]bool{}
	for _, e := range s.Ledger {
		if e.Owner.UID != r.UID || e.Class != node.ClassHostPath {
			continue
		}
		written[e.Name] = true
		found := Found{What: termtext.Name(strings.TrimSpace("written to hostPath " + e.Name)), Path: termtext.Name(e.Folder), Bytes: e.Part.Figure.Bytes, Inodes: e.Part.Figure.Inodes}
		for _, k := range e.Largest {
			held := Held{Path: termtext.Name(strings.TrimPrefix(k.Path, e.Folder)), Bytes: int64(k.Bytes), Inodes: int64(k.Inodes)}
			if k.Inodes == 1 {
				found.Files = append(found.Files, held)
			} else {
				found.Folders = append(found.Folders, held)
			}
		}
		r.Places = append(r.Places, found)
	}
	for _, p := range s.Host.HostPaths {
		if p.Pod.UID != r.UID {
			continue
		}
		note := fmt.Sprintf("Of hostPath %s only what the pod was seen to write is listed.", termtext.Name(p.Path))
		alone := whole && !written[p.Path] && s.Host.Alone(p)
		if alone {
			note = fmt.Sprintf("No other pod mounts hostPath %s, but the host may have written to it, too.", termtext.Name(p.Path))
		}
		if slices.Contains(r.Notes, note) {
			continue
		}
		if r.Notes = append(r.Notes, note); alone {
			search = append(search, Place{What: "hostPath " + p.Path, Path: p.Path})
		}
	}
	return search
}

// open looks for deleted files that the running containers have open.
func (f *Finder) open(who podParts, r Request) OpenFunc {
	return func(ctx context.Context) (files []OpenFile, _ error) {
		var holders []orphan.Holder
		for _, c := range who.Containers {
			if c.Running && (r.Container == "" || c.Name == r.Container) {
				holders = append(holders, orphan.Holder{ID: c.Name, PIDs: f.processes(c.ID)})
			}
		}
		report, err := orphan.Find(ctx, holders, orphan.Options{
			EntriesPerSecond: r.EntriesPerSecond,
			DeviceOf: func(path string) (fsstats.Device, error) {
				fs, err := f.where(path)
				return fs.Device, err
			},
		})
		for _, file := range report.Files[:min(len(report.Files), r.Most)] {
			files = append(files, OpenFile{Container: file.Holder, Name: file.Name, PID: file.PID, Bytes: file.Bytes, Device: file.Device.String()})
		}
		return files, errors.Join(append(report.Errors, err)...)
	}
}

// podParts is a pod with its sandboxes and containers.
type podParts struct {
	namespace, name, uid string
	node.Workloads
}

// podNamed finds the pod that a request names. A pod that the runtime no longer has is only
// folders, and is found by its UID or the name of its log folder. If several pods had the name one after the other, it is the
// newest.
func podNamed(s *node.State, r Request) (podParts, error) {
	var found []node.Sandbox
	for _, sandbox := range s.Workloads.Sandboxes {
		if (sandbox.Name == r.Pod || sandbox.UID == r.Pod) && (r.Namespace == "" || sandbox.Namespace == r.Namespace) {
			found = append(found, sandbox)
		}
	}
	if len(found) == 0 {
		who := podParts{uid: r.Pod}
		for _, l := range s.Folders.Logs {
			if namespace, name, uid, ok := owners.ParseLogFolder(filepath.Base(l.Path)); ok && name == r.Pod && (r.Namespace == "" || namespace == r.Namespace) {
				who = podParts{namespace: namespace, name: name, uid: uid}
			}
		}
		if !hasFolders(s, who.uid) {
			return who, fmt.Errorf("look for pod %q: there is none of that name or UID%s on this node: `cleave top` lists the pods", r.Pod, in(r.Namespace))
		}
		if r.Container != "" {
			return who, fmt.Errorf("look for container %q: of pod %s only folders are left: ask for the pod alone", r.Container, r.Pod)
		}
		return who, nil
	}
	var namespaces []string
	for _, sandbox := range found {
		namespaces = append(namespaces, sandbox.Namespace)
	}
	slices.Sort(namespaces)
	if namespaces = slices.Compact(namespaces); len(namespaces) > 1 {
		return podParts{}, fmt.Errorf("look for pod %q: there is one in each of the namespaces %s: choose one with --namespace", r.Pod, strings.Join(namespaces, ", "))
	}
	newest := slices.MaxFunc(found, func(a, b node.Sandbox) int {
		return cmp.Or(a.CreatedAt.Compare(b.CreatedAt), cmp.Compare(a.ID, b.ID))
	})
	who := podParts{namespace: newest.Namespace, name: newest.Name, uid: newest.UID, Workloads: s.Workloads.Of(newest.UID)}
	var names []string
	for _, c := range who.Containers {
		names = append(names, c.Name)
	}
	if r.Container != "" && !slices.Contains(names, r.Container) {
		slices.Sort(names)
		return who, fmt.Errorf("look for container %q: pod %s/%s has none of that name, but: %s", r.Container, who.namespace, who.name, strings.Join(slices.Compact(names), ", "))
	}
	return who, nil
}

func in(namespace string) string {
	if namespace == "" {
		return ""
	}
	return " in namespace " + namespace
}

func hasFolders(s *node.State, uid string) bool {
	return slices.ContainsFunc(s.Folders.Pods, func(p owners.PodFolder) bool { return p.UID == uid }) ||
		slices.ContainsFunc(s.Folders.Logs, func(l owners.LogFolder) bool { return l.UID == uid })
}

// placesOf lists the folders of a pod, or of one of its containers. Volumes belong to the pod.
func placesOf(s *node.State, who podParts, container string) (places []Place) {
	names := map[string]string{} // by ID
	for _, c := range who.Containers {
		if container == "" || c.Name == container {
			names[c.ID] = c.Name
		}
	}
	for _, l := range s.Layers {
		name, ours := names[l.ID]
		switch {
		case l.Folder == "":
		case !l.Sandbox && ours:
			places = append(places, Place{What: "writable layer", Container: name, Path: l.Folder})
		case l.Sandbox && container == "" && slices.ContainsFunc(who.Sandboxes, func(s node.Sandbox) bool { return s.ID == l.ID }):
			places = append(places, Place{What: "sandbox's writable layer", Path: l.Folder})
		}
	}
	for _, l := range s.Folders.Logs {
		if l.UID != who.uid {
			continue
		}
		rest := Place{What: "other logs", Path: l.Path}
		for _, name := range l.Containers {
			path := filepath.Join(l.Path, name)
			rest.Without = append(rest.Without, path)
			if container == "" || name == container {
				places = append(places, Place{What: "logs", Container: name, Path: path})
			}
		}
		if container == "" {
			places = append(places, rest)
		}
	}
	for _, p := range s.Folders.Pods {
		if p.UID != who.uid || container != "" {
			continue
		}
		rest := Place{What: "pod's other files", Path: p.Path}
		for _, v := range p.Volumes {
			switch {
			case !v.Mounted:
				rest.Without = append(rest.Without, v.Path)
				places = append(places, Place{What: "volume " + v.Name, Path: v.Path})
			case v.Source != "": // a folder of this node
				places = append(places, Place{What: "local volume " + v.Name, Path: v.Source})
			}
		}
		places = append(places, rest)
	}
	for _, e := range s.Ledger {
		name, ours := names[e.Key.ID]
		switch {
		case e.Class == node.ClassImageVolumes && ours:
			places = append(places, Place{What: "image's volume " + e.Name, Container: name, Path: e.Folder})
		case e.Class == node.ClassLocal && e.Owner.UID == who.uid && container == "" && !slices.ContainsFunc(places, func(p Place) bool { return p.Path == e.Folder }):
			places = append(places, Place{What: e.Name, Path: e.Folder})
		}
	}
	return places
}

// Fetch asks for the largest folders and files of a pod. When ctx ends, the answer is what was found until then.
func Fetch(ctx context.Context, peer api.Peer, r Request) (report Report, err error) {
	asking, end := follow(ctx, peer, r.Counted)
	err = peer.Ask(asking, "ask what takes most", http.MethodPost, api.DuPath, r, &report)
	end()
	if err != nil && r.Namespace == "" && r.Container != "" && strings.HasPrefix(err.Error(), "look for pod "+strconv.Quote(r.Pod)) {
		r.Namespace, r.Pod, r.Container = r.Pod, r.Container, "" // an older cleave does not try that itself
		return Fetch(ctx, peer, r)
	}
	return report, err
}
