package snapshot

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	contentapi "github.com/containerd/containerd/api/services/content/v1"
	leasesapi "github.com/containerd/containerd/api/services/leases/v1"
	"github.com/containerd/platforms"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// walkTimeout bounds containerd's walks of the layers that one pull is unpacking.
	walkTimeout = 500 * time.Millisecond
	// unpackEnd is how long containerd may take to stop unpacking, unpackPoll how often that is checked.
	unpackEnd, unpackPoll = 5 * time.Second, 20 * time.Millisecond
)

// Pull is a pull as containerd's store shows it: a lease that holds a manifest from a registry, and all
// that is downloaded and unpacked for it (CTD-86).
type Pull struct {
	Lease string
	Began time.Time
	// Repositories are those from which its manifest was ever pulled, as "host/path" without a port.
	Repositories []string
	Layers       []inventory.PullLayer
}

// Pulls returns the pulls whose leases are wanted, the oldest first. A pull shows once it has its image's
// configuration, which is before the first layer.
func (s *Store) Pulls(ctx context.Context, wanted func(lease string, began time.Time) bool) (out []Pull, _ error) {
	list, err := leasesapi.NewLeasesClient(s.conn).List(s.in(ctx), &leasesapi.ListRequest{})
	if err != nil {
		return nil, fmt.Errorf("list leases: %w", err)
	}
	for _, l := range list.GetLeases() {
		p := Pull{Lease: l.GetID(), Began: l.GetCreatedAt().AsTime()}
		if l.GetLabels()[expireLabel] == "" || !wanted(p.Lease, p.Began) {
			continue
		}
		if err := s.readManifest(ctx, &p); err != nil {
			return nil, err
		}
		if len(p.Layers) > 0 {
			out = append(out, p)
		}
	}
	slices.SortStableFunc(out, func(a, b Pull) int { return a.Began.Compare(b.Began) })
	return out, nil
}

// leased is what a lease holds; nothing once it is gone.
type leased struct {
	blobs, downloads []string
	snapshots        []Layer
}

func (s *Store) leased(ctx context.Context, lease string) (out leased, _ error) {
	list, err := leasesapi.NewLeasesClient(s.conn).ListResources(s.in(ctx), &leasesapi.ListResourcesRequest{ID: lease})
	if err != nil && status.Code(err) != codes.NotFound {
		return out, fmt.Errorf("list what lease %s holds: %w", lease, err)
	}
	for _, r := range list.GetResources() {
		switch kind, snapshotter, _ := strings.Cut(r.GetType(), "/"); kind {
		case "content":
			out.blobs = append(out.blobs, r.GetID())
		case "ingests":
			out.downloads = append(out.downloads, r.GetID())
		case "snapshots":
			out.snapshots = append(out.snapshots, Layer{Snapshotter: snapshotter, Key: r.GetID()})
		}
	}
	return out, nil
}

// blobInfo is nil for a blob that does not exist.
func (s *Store) blobInfo(ctx context.Context, digest string) (*contentapi.Info, error) {
	answer, err := contentapi.NewContentClient(s.conn).Info(s.in(ctx), &contentapi.InfoRequest{Digest: digest})
	if err != nil && status.Code(err) != codes.NotFound {
		return nil, fmt.Errorf("ask for blob %s: %w", digest, err)
	}
	return answer.GetInfo(), nil
}

// configLabel is a manifest's reference to its configuration (containerd, core/images/mediatypes.go:
// ChildGCLabels).
const configLabel = "containerd.io/gc.ref.content.config"

// readManifest fills in a pull's repositories and layers, if its lease holds a manifest and its configuration.
func (s *Store) readManifest(ctx context.Context, p *Pull) error {
	held, err := s.leased(ctx, p.Lease)
	if err != nil {
		return err
	}
	for _, digest := range held.blobs {
		info, err := s.blobInfo(ctx, digest)
		if err != nil {
			return err
		}
		if !slices.Contains(held.blobs, info.GetLabels()[configLabel]) {
			continue
		}
		manifest, err := s.smallDocument(ctx, digest, manifestOrIndex)
		if err != nil {
			return err
		}
		config, err := s.smallDocument(ctx, info.GetLabels()[configLabel], configuration)
		if err != nil || len(config.ChainIDs) != len(manifest.Layers) {
			return err
		}
		for i, l := range manifest.Layers {
			p.Layers = append(p.Layers, inventory.PullLayer{Descriptor: l, ChainID: config.ChainIDs[i]})
		}
		p.Repositories = new(blobOf(info)).Sources()
		return nil
	}
	return nil
}

// smallDocument is empty for a blob that is gone, too large or no such document: one bad image must not
// hide the other pulls.
func (s *Store) smallDocument(ctx context.Context, digest string, kind documentKind) (none inventory.Document, _ error) {
	info, err := s.blobInfo(ctx, digest)
	if err != nil || info == nil || info.GetSize() > maxDocumentBytes {
		return none, err
	}
	content, _, err := s.readBlob(ctx, digest)
	if d, invalid := parseDocument(content, kind, platforms.Default()); invalid == nil {
		return d, err
	}
	return none, err
}

// Written is what a pull has added to the store so far. A layer that is being unpacked and takes too long
// to walk counts with the size of its download.
func (s *Store) Written(ctx context.Context, p Pull) (size inventory.PullSize, _ error) {
	downloads, err := s.ingests(ctx) // first: one that ends meanwhile is found as a blob
	if err != nil {
		return size, err
	}
	held, err := s.leased(ctx, p.Lease)
	if err != nil {
		return size, err
	}
	for _, d := range downloads {
		if slices.Contains(held.downloads, d.Ref) {
			size.DownloadBytes += d.OffsetBytes
		}
	}
	for _, digest := range held.blobs {
		info, err := s.blobInfo(ctx, digest)
		if err != nil {
			return size, err
		}
		if info.GetCreatedAt().AsTime().After(p.Began) {
			size.DownloadBytes += info.GetSize()
		}
	}
	var unpacking []Layer
	for _, l := range held.snapshots {
		sn, ok, err := s.snapshot(ctx, l.Snapshotter, l.Key)
		switch {
		case err != nil:
			return size, err
		case !ok || sn.CreatedAt.Before(p.Began):
		case sn.Kind == inventory.Active:
			unpacking = append(unpacking, l)
		default:
			figure, err := s.Usage(ctx, l)
			if err != nil {
				return size, err
			}
			size.UnpackBytes, size.Inodes = size.UnpackBytes+figure.Bytes, size.Inodes+figure.Inodes
		}
	}
	walks, cancel := context.WithTimeout(ctx, walkTimeout)
	defer cancel()
	for _, l := range unpacking {
		figure, err := s.Usage(walks, l)
		// Its key ends in the chain ID (containerd, core/snapshots: UnpackKeyFormat).
		i := slices.IndexFunc(p.Layers, func(layer inventory.PullLayer) bool { return strings.HasSuffix(l.Key, layer.ChainID) })
		if size.Partial = size.Partial || err != nil; err != nil && i >= 0 && slices.Contains(held.blobs, p.Layers[i].Digest) {
			figure.Bytes = p.Layers[i].SizeBytes
		}
		size.UnpackBytes, size.Inodes = size.UnpackBytes+figure.Bytes, size.Inodes+figure.Inodes
	}
	return size, nil
}

// DiscardPull has containerd delete what a cancelled pull has written, which it would keep for a day
// (CTD-86), and returns when that is done. It deletes only the lease: what an image or another lease holds
// stays.
func (s *Store) DiscardPull(ctx context.Context, p Pull) error {
	if err := s.awaitUnpacking(ctx, p.Lease); err != nil {
		return err
	}
	_, err := leasesapi.NewLeasesClient(s.conn).Delete(s.in(ctx), &leasesapi.DeleteRequest{ID: p.Lease, Sync: true})
	if status.Code(err) == codes.NotFound {
		return s.Collect(ctx)
	}
	if err != nil {
		return fmt.Errorf("delete lease %s: %w", p.Lease, err)
	}
	return nil
}

// awaitUnpacking returns once containerd has removed the layers that it was unpacking for a lease.
func (s *Store) awaitUnpacking(ctx context.Context, lease string) error {
	poll := time.NewTicker(unpackPoll)
	defer poll.Stop()
	for end := time.Now().Add(unpackEnd); ; {
		select {
		case <-poll.C:
		case <-ctx.Done():
			return ctx.Err()
		}
		held, err := s.leased(ctx, lease)
		unpacking := slices.ContainsFunc(held.snapshots, func(l Layer) bool { return strings.HasPrefix(l.Key, "extract-") })
		if err != nil || !unpacking || time.Now().After(end) {
			return err
		}
	}
}
