package reclaim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/snapshot/split/rootdir"
)

// messageBatch is how many names of a folder are read at once, and so how many are in memory.
const messageBatch = 1024

// Messages deletes the termination messages that the kubelet leaves behind, one for each start of a
// container (CGC-15). An item is the folder of one container, "UID/containers/NAME". It is not safe
// for concurrent use.
type Messages struct {
	Runtime runtimeapi.RuntimeServiceClient
	// Dir is the folder "pods" in the kubelet's root folder.
	Dir string
	// Pace is called before each deletion, and may wait; nil for no limit.
	Pace func(ctx context.Context) error

	// mounts are the messages that containers have mounted.
	mounts mountCache
}

// messageUsers is what the runtime lists.
type messageUsers struct {
	// pods are the UIDs with a sandbox or a container. Other pods' folders may belong to the kubelet
	// of another runtime, whose containers are not listed here.
	pods map[string]bool
	// mounted has the messages that any container names, as "UID/containers/NAME/FILE".
	mounted map[string]bool
}

// Plan lists the folders with messages that can be deleted, and changes nothing.
func (ms *Messages) Plan(ctx context.Context) (record.Step, error) {
	step := record.Step{Kind: engine.OldMessages}
	root, err := rootdir.Open(ms.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return step, nil
	}
	if err != nil {
		return step, err
	}
	defer root.Close() //nolint:errcheck // only read
	var users *messageUsers
	for _, folder := range messageFolders(root) {
		// The runtime is asked only once a folder has something old.
		if users == nil {
			if found, err := visitMessages(ctx, root, folder, nil, func(*rootdir.Root, string) error { return fs.SkipAll }); err != nil || found.files == 0 {
				continue
			}
			if users, err = ms.users(ctx); err != nil {
				return step, err
			}
		}
		if !users.pods[podOfFolder(folder)] {
			continue
		}
		found, err := visitMessages(ctx, root, folder, users.mounted, func(*rootdir.Root, string) error { return nil })
		if err == nil && found.files > 0 {
			step.Items = append(step.Items, record.Item{ID: folder, Rule: "GAP-45", ExpectedBytes: &found.bytes, Note: termtext.Count(found.files, "file")})
		}
	}
	return step, ctx.Err()
}

// Run deletes the messages in the folders of a step. It asks the runtime again for each folder, and
// looks at each file just before it deletes it. The returned step is valid even with an error.
func (ms *Messages) Run(ctx context.Context, step record.Step) (record.Step, error) {
	step.Items = append([]record.Item(nil), step.Items...)
	root, err := rootdir.Open(ms.Dir)
	if err != nil {
		return step, err
	}
	defer root.Close() //nolint:errcheck // nothing was written through it
	for i := range step.Items {
		item := &step.Items[i]
		users, err := ms.users(ctx)
		if err == nil && !users.pods[podOfFolder(item.ID)] {
			err = errGone
		}
		if err != nil {
			return stalePlan(step, i, err)
		}
		gone, err := visitMessages(ctx, root, item.ID, users.mounted, func(folder *rootdir.Root, name string) error {
			if ms.Pace != nil {
				if err := ms.Pace(ctx); err != nil {
					return err
				}
			}
			return folder.RemoveFile(name)
		})
		if item.Note = termtext.Count(gone.files, "file"); gone.files > 0 {
			item.ActualBytes = &gone.bytes
		}
		if err != nil {
			item.Error = err.Error()
			return step, fmt.Errorf("reclaim %s: %w", step.Kind, err)
		}
	}
	return step, nil
}

// users asks the runtime for its pods, and for the mounts of all its containers, ended ones
// included: the kubelet reads a message through the mounts in a container's status.
func (ms *Messages) users(ctx context.Context) (*messageUsers, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	pods, containers, err := listPods(ctx, ms.Runtime)
	if err != nil {
		return nil, err
	}
	mounts, err := ms.mounts.of(ctx, ms.Runtime, containers, mountedMessage)
	if err != nil {
		return nil, err
	}
	users := &messageUsers{pods: pods, mounted: map[string]bool{}}
	for _, names := range mounts {
		for _, name := range names {
			users.mounted[name] = true
		}
	}
	return users, nil
}

// mountedMessage is the message in a mount, if it is one, by the end of its path: the kubelet's
// folder may have several names.
func mountedMessage(m *runtimeapi.Mount) []string {
	if parts := strings.Split(path.Clean(m.GetHostPath()), "/"); len(parts) >= 4 && isMessage(parts[len(parts)-1]) {
		return []string{path.Join(parts[len(parts)-4:]...)}
	}
	return nil
}

// messageFolders lists the folder of each container. What can't be read is left out.
func messageFolders(root *rootdir.Root) (out []string) {
	pods, _ := root.Names(".") //nolint:errcheck // then nothing is deleted
	for _, uid := range pods {
		names, _ := root.Names(path.Join(uid, "containers")) //nolint:errcheck // the same
		for _, name := range names {
			if containerDir.MatchString(name) {
				out = append(out, path.Join(uid, "containers", name))
			}
		}
	}
	return out
}

func podOfFolder(folder string) string {
	uid, _, _ := strings.Cut(folder, "/")
	return uid
}

// isMessage reports whether a name is one that the kubelet gives to a message: eight hexadecimal
// digits.
func isMessage(name string) bool {
	return len(name) == 8 && strings.Trim(name, "0123456789abcdef") == ""
}

// messageCount is a number of messages and the blocks that they take.
type messageCount struct {
	files int
	bytes int64
}

// visitMessages calls do for each message of a folder that may be deleted, and counts those for
// which it succeeds. fs.SkipAll counts one and ends the visit.
//
// It reads the folder once. The newest message so far is set aside, and visited only when a newer
// one turns up.
func visitMessages(ctx context.Context, root *rootdir.Root, name string, mounted map[string]bool, do func(folder *rootdir.Root, name string) error) (n messageCount, _ error) {
	folder, err := root.Sub(name)
	if err != nil {
		return n, err
	}
	defer folder.Close() //nolint:errcheck // nothing was written through it
	dir, err := folder.Open(".")
	if err != nil {
		return n, err
	}
	defer dir.Close() //nolint:errcheck // only read
	oldEnough := time.Now().Add(-garbage.MessageAge).UnixNano()
	var newest string
	var newestAt int64
	for {
		names, err := dir.Readdirnames(messageBatch)
		if errors.Is(err, io.EOF) {
			return n, nil
		}
		if err := errors.Join(err, ctx.Err()); err != nil {
			return n, err
		}
		for _, file := range names {
			if !isMessage(file) {
				continue
			}
			p, err := folder.Stat(file)
			// One from the future stays, and is not the newest: the clock was set back.
			if err != nil || !p.IsFile() || p.Modified > time.Now().UnixNano() {
				continue
			}
			if newest == "" || p.Modified > newestAt {
				file, newest, newestAt = newest, file, p.Modified
				if p, err = folder.Stat(file); err != nil || !p.IsFile() {
					continue
				}
			}
			if p.Modified > oldEnough || mounted[name+"/"+file] {
				continue
			}
			err = do(folder, file)
			if err != nil && !errors.Is(err, fs.SkipAll) {
				return n, err
			}
			n.files++
			n.bytes += int64(min(p.Blocks, 1<<50)) * 512
			if err != nil {
				return n, nil
			}
		}
	}
}
