package snapshot

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"time"

	leasesapi "github.com/containerd/containerd/api/services/leases/v1"
	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	"google.golang.org/grpc/metadata"
)

const (
	// leaseHeader is the header with the lease that holds what a call
	// creates (containerd, core/leases: GRPCHeader).
	leaseHeader = "containerd-lease"
	// expireLabel is the label with a lease's expiry time (containerd,
	// pkg/gc: labels of leases).
	expireLabel = "containerd.io/gc.expire"
	// leaseLife is how long the lease of an interrupted call may stay.
	leaseLife = 5 * time.Minute
	// leaseCleanup bounds the deletion of the lease after the caller has
	// cancelled.
	leaseCleanup = 5 * time.Second
	// readyTimeout bounds the check whether a snapshotter answers.
	readyTimeout = 5 * time.Second
)

// Ready returns nil if a snapshotter answers.
func (s *Store) Ready(ctx context.Context, snapshotter string) error {
	ctx, cancel := context.WithTimeout(s.in(ctx), readyTimeout)
	defer cancel() // ends the listing, too
	stream, err := snapshotsapi.NewSnapshotsClient(s.conn).List(ctx, &snapshotsapi.ListSnapshotsRequest{Snapshotter: snapshotter})
	if err == nil {
		_, err = stream.Recv()
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("snapshotter %s does not answer: %w", snapshotter, err)
	}
	return nil
}

// Collect makes containerd collect its garbage, in all namespaces, and returns
// when that is done. containerd also collects by itself, but only after a pause of
// fifty times the duration of its last collection (pkg/gc: pause_threshold 0.02).
func (s *Store) Collect(ctx context.Context) error {
	err := s.withLease(ctx, "cleave-collect-"+rand.Text(), func(context.Context) error { return nil })
	if err != nil {
		return fmt.Errorf("collect garbage: %w", err)
	}
	return nil
}

// PokePrefix begins the name of the empty snapshot of [Store.Poke]. A restart of containerd can leave it until its lease expires.
const PokePrefix = "cleave-poke-"

// Poke makes containerd compare a snapshotter with its own records and remove
// snapshots that it no longer knows. Otherwise, snapshots that were removed
// while the snapshotter was down keep their disk space until another snapshot
// is removed (CTD-63, CTD-64). It creates an empty snapshot and removes it,
// and returns when containerd has cleaned up.
func (s *Store) Poke(ctx context.Context, snapshotter string) error {
	name := PokePrefix + rand.Text()
	err := s.withLease(ctx, name, func(ctx context.Context) error {
		snapshots := snapshotsapi.NewSnapshotsClient(s.conn)
		// Without the lease the snapshot could be collected before it is removed.
		_, err := snapshots.Prepare(metadata.AppendToOutgoingContext(ctx, leaseHeader, name),
			&snapshotsapi.PrepareSnapshotRequest{Snapshotter: snapshotter, Key: name})
		if err != nil {
			return fmt.Errorf("make an empty snapshot: %w", err)
		}
		// This marks the snapshotter for cleaning. If ctx has ended, the snapshot is
		// collected when its lease is deleted, which does the same.
		if _, err := snapshots.Remove(ctx, &snapshotsapi.RemoveSnapshotRequest{Snapshotter: snapshotter, Key: name}); err != nil {
			return fmt.Errorf("remove the empty snapshot: %w", err)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("poke snapshotter %s: %w", snapshotter, err)
	}
	return nil
}

// withLease creates a lease, calls do, and deletes the lease, also if ctx has
// ended. The deletion waits for a collection of garbage (containerd,
// api/services/leases: DeleteRequest.sync).
func (s *Store) withLease(ctx context.Context, name string, do func(context.Context) error) error {
	ctx = s.in(ctx)
	leases := leasesapi.NewLeasesClient(s.conn)
	if _, err := leases.Create(ctx, &leasesapi.CreateRequest{ID: name, Labels: map[string]string{
		expireLabel: time.Now().Add(leaseLife).UTC().Format(time.RFC3339),
	}}); err != nil {
		return fmt.Errorf("make a lease: %w", err)
	}
	err := do(ctx)
	if ctx.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), leaseCleanup)
		defer cancel()
	}
	if _, leaseErr := leases.Delete(ctx, &leasesapi.DeleteRequest{ID: name, Sync: true}); leaseErr != nil {
		err = errors.Join(err, fmt.Errorf("delete the lease: %w", leaseErr))
	}
	return err
}
