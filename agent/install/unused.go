package install

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
)

// usersTimeout bounds asking containerd for its pods in a rollback.
const usersTimeout = 30 * time.Second

// unused returns [ErrInUse] if a rollback has to leave the split snapshotter. A containerd that does not answer may
// need that very rollback, so then only containers count whose layers are mounted.
func (n node) unused(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, usersTimeout)
	defer cancel()
	users, err := n.users(ctx)
	if err != nil && n.cfg.Snapshotter.Enabled() {
		err = fsstats.EachMount(func(m fsstats.Mount) {
			_, upper, ok := strings.Cut(m.Options, "upperdir=")
			if upper, _, _ = strings.Cut(upper, ","); ok && fsstats.Within(fsstats.Unescape(upper), filepath.Clean(n.cfg.Snapshotter.ContainerRoot)) {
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

// users names the pods and containers that keep the split snapshotter from being uninstalled.
func (n node) users(ctx context.Context) (kept []string, err error) {
	err = n.withStore(func(s *store) (err error) { _, kept, err = n.restarts.users(ctx, s); return err })
	return kept, err
}
