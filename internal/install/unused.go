package install

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// usersTimeout bounds asking containerd for its pods in a rollback.
const usersTimeout = 30 * time.Second

// unused returns [ErrInUse] if the containerd on one of the sockets has to keep the split snapshotter. A containerd that does
// not answer may need a rollback, so then only containers count whose layers are mounted.
func (n node) unused(ctx context.Context, sockets []string) error {
	var users []string
	answered := slices.ContainsFunc(sockets, func(socket string) bool {
		ctx, cancel := context.WithTimeout(ctx, usersTimeout)
		defer cancel()
		n.cfg.Runtime.Endpoint = config.Endpoint(socket)
		return n.withStore(func(s *store) (err error) { users, err = s.remaining(ctx, n.restarts); return err }) == nil
	})
	if !answered && n.cfg.Snapshotter.Enabled() {
		err := fsstats.EachMount(func(m fsstats.Mount) {
			if fsstats.Within(m.Upper(), filepath.Clean(n.cfg.Snapshotter.ContainerRoot)) {
				users = append(users, "the container that is mounted on "+m.Mountpoint)
			}
		})
		if err != nil {
			return fmt.Errorf("look for containers on the split snapshotter: %w", err)
		}
	}
	if len(users) > 0 {
		return inUse(users)
	}
	return nil
}

// remaining names the users of the split snapshotter that may not be removed. Without the CRI, those are all its containers.
func (s *store) remaining(ctx context.Context, r *Restarts) ([]string, error) {
	containers, err := s.onSplit(ctx)
	if len(containers) > 0 {
		if _, kept, err := r.users(ctx, s); err == nil {
			return kept, nil
		}
	}
	return containers, err
}

// onSplit names the containers on the split snapshotter.
func (s *store) onSplit(ctx context.Context) (names []string, _ error) {
	containers, err := s.all(ctx)
	for _, c := range containers {
		if c.GetSnapshotter() == ctdconfig.Snapshotter {
			names = append(names, c.namespace+": "+c.GetID())
		}
	}
	return names, err
}

// users names the pods and containers that keep the split snapshotter from being uninstalled.
func (n node) users(ctx context.Context) (kept []string, err error) {
	err = n.withStore(func(s *store) (err error) { _, kept, err = n.restarts.users(ctx, s); return err })
	return kept, err
}
