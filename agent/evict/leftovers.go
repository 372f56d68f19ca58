package evict

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"syscall"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/agent/evict/loop"
	imagestore "github.com/cleave-cri/cleave/agent/store"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/reclaim"
)

const (
	messagesEvery = 10 * time.Second
	// messagesPerSecond are deleted in a row, and then none for the rest of that second: waking up
	// more often costs more than the deletions.
	messagesPerSecond = 4200
	// orphansEvery is long, because a proof reads all of containerd's store.
	orphansEvery = time.Hour
)

// leftovers are the collections of reclaim.leftovers; none where that is off.
func (d *Evictor) leftovers(o Options) []loop.Leftovers {
	if !o.Config.Reclaim.Leftovers {
		return nil
	}
	messages := &reclaim.Messages{Runtime: runtimeapi.NewRuntimeServiceClient(o.Runtime)}
	orphans := reclaim.Orphans{Find: func(ctx context.Context) ([]reclaim.Orphan, error) {
		var folders imagestore.KubeletFolders // without a known kubelet no log folder is judged
		if s := d.kubelet.Load(); s != nil {
			folders = imagestore.FoldersOf(*s)
		}
		return imagestore.OrphansToDelete(ctx, o.Runtime, o.Config.Runtime.Namespace, folders)
	}}
	return []loop.Leftovers{
		{Collector: messageCollector{d, messages}, Every: messagesEvery},
		{Collector: orphanCollector{orphans}, Every: orphansEvery},
	}
}

// messageCollector needs no running kubelet: one that has no inodes left does not start.
type messageCollector struct {
	d *Evictor
	x *reclaim.Messages
}

func (messageCollector) Name() string { return string(reclaim.OldMessages) }

func (c messageCollector) Plan(ctx context.Context) (record.Step, error) {
	c.x.Dir = filepath.Join(c.d.cfg.Filesystems.NodeFS, "pods")
	if s := c.d.kubelet.Load(); s != nil {
		c.x.Dir = imagestore.FoldersOf(*s).Pods
	}
	return c.x.Plan(ctx)
}

func (c messageCollector) Run(ctx context.Context, step record.Step) (record.Step, error) {
	second, deleted := time.NewTicker(time.Second), 0
	defer second.Stop()
	c.x.Pace = func(ctx context.Context) error {
		if deleted++; deleted%messagesPerSecond == 0 {
			select {
			case <-second.C:
			case <-ctx.Done():
			}
		}
		return ctx.Err()
	}
	step, err := c.x.Run(ctx, step)
	if errors.Is(err, syscall.EROFS) {
		err = fmt.Errorf("%w; if the disk is writable, add ReadWritePaths=%s to [Service] with `systemctl edit cleave`, and restart cleave", err, filepath.Dir(c.x.Dir))
	}
	return step, err
}

type orphanCollector struct{ reclaim.Orphans }

func (orphanCollector) Name() string { return string(reclaim.OldOrphans) }
