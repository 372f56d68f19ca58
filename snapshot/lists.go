package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	containersapi "github.com/containerd/containerd/api/services/containers/v1"
	contentapi "github.com/containerd/containerd/api/services/content/v1"
	imagesapi "github.com/containerd/containerd/api/services/images/v1"
	introspectionapi "github.com/containerd/containerd/api/services/introspection/v1"
	leasesapi "github.com/containerd/containerd/api/services/leases/v1"
	namespacesapi "github.com/containerd/containerd/api/services/namespaces/v1"
	sandboxapi "github.com/containerd/containerd/api/services/sandbox/v1"
	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// This file has one function for each of containerd's lists. Each reads one
// namespace, in a stream where there is one: unlike an answer it has no size limit.

// Plugin types and exports (containerd, plugins/types.go and plugins/snapshots).
const (
	snapshotterType = "io.containerd.snapshotter.v1"
	contentType     = "io.containerd.content.v1"
	rootExport      = "root"
	// imagesExport is the split snapshotter's root for images, where rootExport is the one for writable layers.
	imagesExport = "images"
)

// listTimeout bounds listing one snapshotter's snapshots: one behind a socket may
// hang (CTD-57), and must not use up the time of the others.
const listTimeout = 10 * time.Second

// each receives a stream to its end.
func each[M any](receive func() (M, error), do func(M)) error {
	for {
		m, err := receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		do(m)
	}
}

// plugins returns the snapshotters that containerd could start, by name, and the
// content store's folder. All namespaces have the same.
func (s *Store) plugins(ctx context.Context) (snapshotters []Snapshotter, contentRoot string, _ error) {
	plugins, err := introspectionapi.NewIntrospectionClient(s.conn).Plugins(ctx, &introspectionapi.PluginsRequest{
		Filters: []string{"type==" + snapshotterType, "type==" + contentType},
	})
	if err != nil {
		return nil, "", fmt.Errorf("list containerd's plugins: %w", err)
	}
	for _, p := range plugins.GetPlugins() {
		switch {
		case p.GetInitErr() != nil:
			// Not usable here, for instance because its filesystem is missing.
		case p.GetType() == snapshotterType:
			snapshotters = append(snapshotters, Snapshotter{Name: p.GetID(), Root: cmp.Or(p.GetExports()[imagesExport], p.GetExports()[rootExport])})
		case p.GetType() == contentType:
			contentRoot = p.GetExports()[rootExport]
		}
	}
	slices.SortFunc(snapshotters, func(a, b Snapshotter) int { return cmp.Compare(a.Name, b.Name) })
	return snapshotters, contentRoot, nil
}

// ContentRoot returns the content store's folder, an empty path if containerd
// does not report it.
func (s *Store) ContentRoot(ctx context.Context) (string, error) {
	_, root, err := s.plugins(ctx)
	return root, err
}

// namespaces returns all of containerd's namespaces, by name.
func (s *Store) namespaces(ctx context.Context) (names []string, _ error) {
	list, err := namespacesapi.NewNamespacesClient(s.conn).List(ctx, &namespacesapi.ListNamespacesRequest{})
	if err != nil {
		return nil, fmt.Errorf("list containerd's namespaces: %w", err)
	}
	for _, ns := range list.GetNamespaces() {
		names = append(names, ns.GetName())
	}
	slices.Sort(names)
	return names, nil
}

// thatMatter drops irrelevant labels.
func thatMatter(labels map[string]string) map[string]string {
	var out map[string]string
	for label, value := range labels {
		if inventory.Matters(label) {
			if out == nil {
				out = make(map[string]string, len(labels))
			}
			out[label] = value
		}
	}
	return out
}

// containers lists all containers, or those that match any of the filters.
func (s *Store) containers(ctx context.Context, filters ...string) (out []inventory.Container, _ error) {
	stream, err := containersapi.NewContainersClient(s.conn).ListStream(s.in(ctx), &containersapi.ListContainersRequest{Filters: filters})
	if err == nil {
		err = each(stream.Recv, func(m *containersapi.ListContainerMessage) { out = append(out, containerOf(m.GetContainer())) })
	}
	if err != nil {
		return nil, fmt.Errorf("list containers: %w", err)
	}
	return out, nil
}

func containerOf(c *containersapi.Container) inventory.Container {
	return inventory.Container{ID: c.GetID(), Image: c.GetImage(), Snapshotter: c.GetSnapshotter(), SnapshotKey: c.GetSnapshotKey(), Labels: thatMatter(c.GetLabels())}
}

// container asks for one container; ok is false if it does not exist.
func (s *Store) container(ctx context.Context, id string) (_ inventory.Container, ok bool, _ error) {
	answer, err := containersapi.NewContainersClient(s.conn).Get(s.in(ctx), &containersapi.GetContainerRequest{ID: id})
	if status.Code(err) == codes.NotFound {
		return inventory.Container{}, false, nil
	}
	if err != nil {
		return inventory.Container{}, false, fmt.Errorf("ask for container %s: %w", id, err)
	}
	return containerOf(answer.GetContainer()), true, nil
}

func (s *Store) sandboxes(ctx context.Context) (out []inventory.Sandbox, _ error) {
	list, err := sandboxapi.NewStoreClient(s.conn).List(s.in(ctx), &sandboxapi.StoreListRequest{})
	if err != nil {
		return nil, fmt.Errorf("list sandboxes: %w", err)
	}
	for _, s := range list.GetList() {
		out = append(out, inventory.Sandbox{ID: s.GetSandboxID(), Labels: thatMatter(s.GetLabels())})
	}
	return out, nil
}

// By these annotations an archive's index names its images. An import keeps them in the record's target, and a pull
// has none (containerd, client/import.go; core/remotes/docker: Resolve).
const archiveName, archiveTag = "io.containerd.image.name", "org.opencontainers.image.ref.name"

// images lists all images, or those that match any of the filters.
func (s *Store) images(ctx context.Context, filters ...string) (out []inventory.Record, _ error) {
	list, err := imagesapi.NewImagesClient(s.conn).List(s.in(ctx), &imagesapi.ListImagesRequest{Filters: filters})
	if err != nil {
		return nil, fmt.Errorf("list images: %w", err)
	}
	for _, i := range list.GetImages() {
		named := i.GetTarget().GetAnnotations()
		out = append(out, inventory.Record{
			Name: i.GetName(), Target: i.GetTarget().GetDigest(), Labels: thatMatter(i.GetLabels()), CreatedAt: i.GetCreatedAt().AsTime(),
			Imported: named[archiveName] != "" || named[archiveTag] != "",
		})
	}
	return out, nil
}

func blobOf(b *contentapi.Info) inventory.Blob {
	return inventory.Blob{Digest: b.GetDigest(), SizeBytes: b.GetSize(), Labels: thatMatter(b.GetLabels()), CreatedAt: b.GetCreatedAt().AsTime(), UpdatedAt: b.GetUpdatedAt().AsTime()}
}

func (s *Store) blobs(ctx context.Context) (out []inventory.Blob, _ error) {
	stream, err := contentapi.NewContentClient(s.conn).List(s.in(ctx), &contentapi.ListContentRequest{})
	if err == nil {
		err = each(stream.Recv, func(m *contentapi.ListContentResponse) {
			for _, b := range m.GetInfo() {
				out = append(out, blobOf(b))
			}
		})
	}
	if err != nil {
		return nil, fmt.Errorf("list content: %w", err)
	}
	return out, nil
}

func (s *Store) ingests(ctx context.Context) (out []inventory.Ingest, _ error) {
	list, err := contentapi.NewContentClient(s.conn).ListStatuses(s.in(ctx), &contentapi.ListStatusesRequest{})
	if err != nil {
		return nil, fmt.Errorf("list downloads: %w", err)
	}
	for _, in := range list.GetStatuses() {
		out = append(out, inventory.Ingest{
			Ref: in.GetRef(), OffsetBytes: in.GetOffset(), Expected: in.GetExpected(),
			StartedAt: in.GetStartedAt().AsTime(), UpdatedAt: in.GetUpdatedAt().AsTime(),
		})
	}
	return out, nil
}

func (s *Store) leases(ctx context.Context) (out []inventory.Lease, _ error) {
	ctx = s.in(ctx)
	client := leasesapi.NewLeasesClient(s.conn)
	list, err := client.List(ctx, &leasesapi.ListRequest{})
	if err != nil {
		return nil, fmt.Errorf("list leases: %w", err)
	}
	// Each sandbox has a lease, and on a busy node each answer may take long.
	out = make([]inventory.Lease, len(list.GetLeases()))
	calls, ctx := errgroup.WithContext(ctx)
	calls.SetLimit(readsAtOnce)
	for i, l := range list.GetLeases() {
		calls.Go(func() error {
			resources, err := client.ListResources(ctx, &leasesapi.ListResourcesRequest{ID: l.GetID()})
			if status.Code(err) == codes.NotFound {
				return nil
			}
			if err != nil {
				return fmt.Errorf("list what lease %s holds: %w", l.GetID(), err)
			}
			out[i] = inventory.Lease{ID: l.GetID(), Labels: l.GetLabels(), CreatedAt: l.GetCreatedAt().AsTime()}
			for _, res := range resources.GetResources() {
				out[i].Resources = append(out[i].Resources, inventory.Resource{Type: res.GetType(), ID: res.GetID()})
			}
			return nil
		})
	}
	if err := calls.Wait(); err != nil || len(out) == 0 {
		return nil, err
	}
	return slices.DeleteFunc(out, func(l inventory.Lease) bool { return l.ID == "" }), nil
}

func snapshotOf(snapshotter string, info *snapshotsapi.Info) inventory.Snapshot {
	kind := inventory.Active
	switch info.GetKind() {
	case snapshotsapi.Kind_COMMITTED:
		kind = inventory.Committed
	case snapshotsapi.Kind_VIEW:
		kind = inventory.View
	default:
	}
	return inventory.Snapshot{
		Snapshotter: snapshotter, Key: info.GetName(), Parent: info.GetParent(), Kind: kind,
		Labels: thatMatter(info.GetLabels()), CreatedAt: info.GetCreatedAt().AsTime(),
	}
}

func (s *Store) snapshots(ctx context.Context, snapshotter string) (out []inventory.Snapshot, _ error) {
	ctx, cancel := context.WithTimeout(s.in(ctx), listTimeout)
	defer cancel()
	stream, err := snapshotsapi.NewSnapshotsClient(s.conn).List(ctx, &snapshotsapi.ListSnapshotsRequest{Snapshotter: snapshotter})
	if err == nil {
		err = each(stream.Recv, func(m *snapshotsapi.ListSnapshotsResponse) {
			for _, info := range m.GetInfo() {
				out = append(out, snapshotOf(snapshotter, info))
			}
		})
	}
	if err != nil {
		return nil, fmt.Errorf("list snapshots of %s in namespace %s: %w", snapshotter, s.namespace, err)
	}
	return out, nil
}

// snapshot asks for one snapshot; ok is false if it does not exist.
func (s *Store) snapshot(ctx context.Context, snapshotter, key string) (_ inventory.Snapshot, ok bool, _ error) {
	ctx, cancel := context.WithTimeout(s.in(ctx), listTimeout)
	defer cancel()
	answer, err := snapshotsapi.NewSnapshotsClient(s.conn).Stat(ctx, &snapshotsapi.StatSnapshotRequest{Snapshotter: snapshotter, Key: key})
	if status.Code(err) == codes.NotFound {
		return inventory.Snapshot{}, false, nil
	}
	if err != nil {
		return inventory.Snapshot{}, false, fmt.Errorf("ask for snapshot %q of %s in namespace %s: %w", key, snapshotter, s.namespace, err)
	}
	return snapshotOf(snapshotter, answer.GetInfo()), true, nil
}

// RegistryConfigPath returns the CRI's folders of hosts.toml files, as a list like PATH. Older
// containerds don't report them (containerd, plugins/cri/images/plugin.go).
func (s *Store) RegistryConfigPath(ctx context.Context) (path string, reported bool, _ error) {
	answer, err := introspectionapi.NewIntrospectionClient(s.conn).Plugins(ctx, &introspectionapi.PluginsRequest{Filters: []string{"type==io.containerd.cri.v1,id==images"}})
	if err != nil {
		return "", false, fmt.Errorf("list containerd's plugins: %w", err)
	}
	for _, p := range answer.GetPlugins() {
		path, reported = p.GetExports()["RegistryConfigPath"]
	}
	return path, reported, nil
}
