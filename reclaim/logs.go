package reclaim

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/snapshot/inventory"
	"github.com/cleave-cri/cleave/snapshot/split/rootdir"
)

// The names that the kubelet uses in the pods' log directory (kubelet, pkg/kubelet/kuberuntime:
// BuildPodLogsDirectory, buildContainerLogsPath; pkg/kubelet/logs). Files with other names are not
// the kubelet's and stay (GAP-37).
var (
	// podDir is NAMESPACE_NAME_UID; a static pod's UID is a hash.
	podDir = regexp.MustCompile(`^[a-z0-9][-a-z0-9]*_[a-z0-9][-.a-z0-9]*_([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{32})$`)
	// containerDir is a container's name.
	containerDir = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]*[a-z0-9])?$`)
	// currentLog is the file that is being written, named by the number of restarts.
	currentLog = regexp.MustCompile(`^[0-9]+\.log$`)
	// rotatedLog is a rotated file, possibly compressed.
	rotatedLog = regexp.MustCompile(`^([0-9]+\.log)\.[0-9]{8}-[0-9]{6}(\.gz)?$`)
	// anyLog matches both, and a file that is being compressed.
	anyLog = regexp.MustCompile(`^[0-9]+\.log(\.[0-9]{8}-[0-9]{6}(\.gz)?(\.tmp)?)?$`)
)

const (
	temporary  = ".tmp"
	compressed = ".gz"
	// maxEntries bounds how many names are read in the pods' log directory.
	maxEntries = 200_000
)

// Logs deletes the logs of pods that are gone, and rotated logs.
type Logs struct {
	Runtime runtimeapi.RuntimeServiceClient
	Pods    PodFates
	// Dir is the pods' log directory, the kubelet's podLogsDir.
	Dir func() string
}

// Choice reads the candidates. Paths are relative to the pods' log directory; a deleted pod is one
// item, its folder. Of rotated logs the newest of each container stays, and one that is being
// compressed. So do entries with an unexpected name or type, and those that can't be read.
func (ls *Logs) Choice(ctx context.Context, needBytes int64) (c record.LogChoice, _ error) {
	c.NeedBytes = needBytes
	gone, err := ls.gone(ctx)
	if err != nil {
		return c, err
	}
	root, err := openLogs(ls.Dir())
	if err != nil {
		return c, err
	}
	defer root.close()
	names, err := root.names(".")
	if err != nil {
		return c, err
	}
	for _, name := range names {
		if err := ctx.Err(); err != nil {
			return c, err
		}
		if !podDir.MatchString(name) {
			continue
		}
		if gone(name) {
			if file, err := root.whole(name); err == nil {
				c.Gone = append(c.Gone, file)
			}
			continue
		}
		c.Rotated = append(c.Rotated, root.rotated(name)...)
	}
	return c, nil
}

// gone returns a function that recognises folders of deleted pods: the kubelet's rule has to apply,
// and the runtime must not have anything of the pod.
func (ls *Logs) gone(ctx context.Context) (func(name string) bool, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	pods, err := ls.Pods.Fates(ctx)
	if err != nil {
		return nil, fmt.Errorf("get the state of pods: %w", err)
	}
	there, _, err := listPods(ctx, ls.Runtime)
	if err != nil {
		return nil, err
	}
	return func(name string) bool {
		m := podDir.FindStringSubmatch(name)
		return m != nil && !there[m[1]] && len(garbage.LogDirsOfPods([]string{name}, pods)) == 1
	}, nil
}

// listPods returns the UIDs of the pods that the runtime has anything of, and its containers.
func listPods(ctx context.Context, runtime runtimeapi.RuntimeServiceClient) (pods map[string]bool, _ []*runtimeapi.Container, _ error) {
	sandboxes, err := runtime.ListPodSandbox(ctx, &runtimeapi.ListPodSandboxRequest{})
	if err != nil {
		return nil, nil, fmt.Errorf("list sandboxes: %w", err)
	}
	containers, err := runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{})
	if err != nil {
		return nil, nil, fmt.Errorf("list containers: %w", err)
	}
	pods = map[string]bool{}
	for _, s := range sandboxes.GetItems() {
		pods[s.GetMetadata().GetUid()], pods[s.GetLabels()[inventory.LabelPodUID]] = true, true
	}
	for _, c := range containers.GetContainers() {
		pods[c.GetLabels()[inventory.LabelPodUID]] = true
	}
	return pods, containers.GetContainers(), nil
}

// Run deletes the logs of a step. The returned step has the outcome of each; it is valid even with
// an error.
func (ls *Logs) Run(ctx context.Context, site Site, step record.Step) (record.Step, error) {
	root, err := openLogs(ls.Dir())
	if err != nil {
		return step, fmt.Errorf("reclaim %s: %w: %w", step.Kind, ErrStalePlan, err)
	}
	defer root.close()
	return site.run(ctx, step, func(ctx context.Context, item record.Item) (removal, error) { return ls.examine(ctx, root, step, item) })
}

func (ls *Logs) examine(ctx context.Context, root *logRoot, step record.Step, item record.Item) (removal, error) {
	if step.Logs == nil {
		return removal{}, errors.New("the step has no choice of logs")
	}
	planned := func(list []garbage.LogFile) (garbage.LogFile, bool) {
		i := slices.IndexFunc(list, func(f garbage.LogFile) bool { return f.Path == item.ID })
		if i < 0 {
			return garbage.LogFile{}, false
		}
		return list[i], true
	}
	same := func(then, now garbage.LogFile) error {
		if then.Bytes != now.Bytes || !then.WrittenAt.Equal(now.WrittenAt) {
			return fmt.Errorf("%w: it was written to", errChanged)
		}
		return nil
	}
	if then, ok := planned(step.Logs.Gone); ok {
		gone, err := ls.gone(ctx)
		if err != nil {
			return removal{}, err
		}
		if !gone(then.Path) {
			return removal{}, errors.New("its pod still exists")
		}
		now, err := root.whole(then.Path)
		if err == nil {
			err = same(then, now)
		}
		if err != nil {
			return removal{}, err
		}
		return removal{what: "logs of a pod", delete: func(context.Context) error { return root.removeWhole(then.Path) }}, nil
	}
	then, ok := planned(step.Logs.Rotated)
	if !ok {
		return removal{}, errors.New("it is not among the candidates")
	}
	parts := strings.Split(then.Path, "/")
	if len(parts) != 3 {
		return removal{}, errors.New("it is not the path of a rotated log")
	}
	rotated := root.rotated(parts[0])
	i := slices.IndexFunc(rotated, func(f garbage.LogFile) bool { return f.Path == then.Path })
	if i < 0 {
		return removal{}, fmt.Errorf("%w, or it is no longer a rotated log that may be deleted", errGone)
	}
	if err := same(then, rotated[i]); err != nil {
		return removal{}, err
	}
	return removal{what: "log", delete: func(context.Context) error { return root.remove(then.Path) }}, nil
}

// logRoot is the open log directory of pods: everything below it is accessed relative to it,
// without following symlinks or leaving the filesystem.
type logRoot struct {
	root *rootdir.Root
	// unchecked says why it is unknown of some file whether it is open.
	unchecked error
	// heldBytes is what whole has left out because it may be open.
	heldBytes int64
}

func openLogs(dir string) (*logRoot, error) {
	root, err := rootdir.Open(dir)
	if err != nil {
		return nil, fmt.Errorf("open the pods' log directory: %w", err)
	}
	return &logRoot{root: root}, nil
}

func (l *logRoot) close() { _ = l.root.Close() } //nolint:errcheck // a folder that was only read

func (l *logRoot) names(dir string) ([]string, error) {
	names, err := l.root.Names(dir)
	if err != nil {
		return nil, err
	}
	if len(names) > maxEntries {
		return nil, fmt.Errorf("%s has %d entries, too many to read", dir, len(names))
	}
	slices.Sort(names)
	return names, nil
}

// file returns the facts about a regular file.
func (l *logRoot) file(name string) (garbage.LogFile, error) {
	p, err := l.root.Stat(name)
	if err != nil {
		return garbage.LogFile{}, err
	}
	if !p.IsFile() {
		return garbage.LogFile{}, fmt.Errorf("%s is not a regular file", name)
	}
	f := garbage.LogFile{Path: name, WrittenAt: time.Unix(0, p.Modified)}
	if p.Links <= 1 { // otherwise it has another link, and no space is freed
		f.Bytes = int64(p.Blocks) * 512
	}
	return f, nil
}

// unused returns nil if nothing has a file open, such as a log shipper that is behind. Otherwise deleting it frees nothing.
func (l *logRoot) unused(name string) error {
	err := l.root.IfUnused(name, func(rootdir.Place) error { return nil })
	if err != nil && !errors.Is(err, rootdir.ErrInUse) && !errors.Is(err, fs.ErrNotExist) {
		l.unchecked = err
	}
	return err
}

// visit calls f with each of a pod's logs. It returns an error if there is anything that is not the
// kubelet's.
func (l *logRoot) visit(pod string, f func(container, name string) error) error {
	containers, err := l.names(pod)
	if err != nil {
		return err
	}
	for _, c := range containers {
		dir := path.Join(pod, c)
		if p, err := l.root.Stat(dir); err != nil {
			return err
		} else if !p.IsDir() || !containerDir.MatchString(c) {
			return fmt.Errorf("%s was not created by the kubelet", dir)
		}
		names, err := l.names(dir)
		if err != nil {
			return err
		}
		for _, name := range names {
			if !anyLog.MatchString(name) {
				return fmt.Errorf("%s was not created by the kubelet", path.Join(dir, name))
			}
			if err := f(dir, name); err != nil {
				return err
			}
		}
	}
	return nil
}

// whole sums up all logs of a pod.
func (l *logRoot) whole(pod string) (garbage.LogFile, error) {
	sum := garbage.LogFile{Path: pod}
	err := l.visit(pod, func(dir, name string) error {
		f, err := l.file(path.Join(dir, name))
		if err == nil && l.unused(f.Path) == nil {
			sum.Bytes += f.Bytes
		} else {
			l.heldBytes += f.Bytes
		}
		if f.WrittenAt.After(sum.WrittenAt) {
			sum.WrittenAt = f.WrittenAt
		}
		return err
	})
	return sum, err
}

// removeWhole removes all logs of a pod and its folders. An unknown file that was created meanwhile
// stays, with its folders.
func (l *logRoot) removeWhole(pod string) error {
	err := l.visit(pod, func(dir, name string) error { return l.remove(path.Join(dir, name)) })
	if err != nil {
		return err
	}
	empty, err := l.names(pod)
	if err != nil {
		return err
	}
	for _, name := range empty {
		if err := l.root.RemoveDir(path.Join(pod, name)); err != nil {
			return err
		}
	}
	return l.root.RemoveDir(pod)
}

// rotated lists the rotated logs of a pod that may be deleted. What is open, is not the kubelet's, or can't be
// read, is left out.
func (l *logRoot) rotated(pod string) (out []garbage.LogFile) {
	containers, err := l.names(pod)
	if err != nil {
		return nil
	}
	for _, c := range containers {
		dir := path.Join(pod, c)
		if !containerDir.MatchString(c) {
			continue
		}
		names, err := l.names(dir) // fails for a symlink
		if err != nil {
			continue
		}
		byLog := map[string][]garbage.LogFile{}
		for _, name := range names {
			m := rotatedLog.FindStringSubmatch(name)
			if m == nil {
				continue
			}
			if f, err := l.file(path.Join(dir, name)); err == nil {
				byLog[m[1]] = append(byLog[m[1]], f)
			}
		}
		for _, files := range byLog {
			out = append(out, deletable(files, names)...)
		}
	}
	out = slices.DeleteFunc(out, func(f garbage.LogFile) bool { return l.unused(f.Path) != nil })
	slices.SortFunc(out, func(a, b garbage.LogFile) int { return strings.Compare(a.Path, b.Path) })
	return out
}

// deletable returns the rotated files of one log that may be deleted. names are all names in the
// folder. The newest stays: readers may still be using it (LOG-10). Names contain local time, which
// can go back (LOG-14), so the newest by name and the last one written both stay. So does one that
// is being compressed.
func deletable(files []garbage.LogFile, names []string) []garbage.LogFile {
	var byName, byTime garbage.LogFile
	for _, f := range files {
		if f.Path > byName.Path {
			byName = f
		}
		if byTime.Path == "" || f.WrittenAt.After(byTime.WrittenAt) {
			byTime = f
		}
	}
	return slices.DeleteFunc(files, func(f garbage.LogFile) bool {
		name := path.Base(f.Path)
		busy := slices.Contains(names, name+temporary) || slices.Contains(names, name+compressed+temporary)
		return f.Path == byName.Path || f.Path == byTime.Path || busy
	})
}

// remove removes one file.
func (l *logRoot) remove(name string) error {
	p, err := l.root.Stat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if !p.IsFile() {
		return fmt.Errorf("%w: %s is not a regular file", ErrStalePlan, name)
	}
	return l.root.RemoveFile(name)
}

// eachOf visits the file with a log's name and those whose name begins with that and a dot, as
// far as these are regular files of the kubelet's.
func (l *logRoot) eachOf(pod, container, log string, do func(root *logRoot, name string) error) error {
	if !containerDir.MatchString(container) {
		return nil
	}
	dir := path.Join(pod, container)
	names, err := l.names(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, name := range names {
		if name != log && !(strings.HasPrefix(name, log+".") && anyLog.MatchString(name)) {
			continue
		}
		if p, err := l.root.Stat(path.Join(dir, name)); err != nil || !p.IsFile() {
			continue
		}
		if err := do(l, path.Join(dir, name)); err != nil {
			return err
		}
	}
	return nil
}
