package install

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	containersapi "github.com/containerd/containerd/api/services/containers/v1"
	contentapi "github.com/containerd/containerd/api/services/content/v1"
	introspectionapi "github.com/containerd/containerd/api/services/introspection/v1"
	leasesapi "github.com/containerd/containerd/api/services/leases/v1"
	namespacesapi "github.com/containerd/containerd/api/services/namespaces/v1"
	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	tasksapi "github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/fieldmaskpb"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/node/upstream"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// leaseName is the name of the lease that is created to trigger garbage collection.
const leaseName = "cleave-uninstall"

// namespaceHeader is the header with a call's namespace (containerd, pkg/namespaces).
const namespaceHeader = "containerd-namespace"

// store is containerd's store, as far as the split snapshotter's snapshots are concerned.
type store struct {
	namespaces namespacesapi.NamespacesClient
	users      containersapi.ContainersClient
	content    contentapi.ContentClient
	snapshots  snapshotsapi.SnapshotsClient
	leases     leasesapi.LeasesClient
	tasks      tasksapi.TasksClient
	plugins    introspectionapi.IntrospectionClient
	runtime    runtimeapi.RuntimeServiceClient
	images     runtimeapi.ImageServiceClient
}

// withStore connects to containerd for the time of a call.
func (n node) withStore(use func(*store) error) error {
	path := n.cfg.Runtime.Endpoint.Path()
	conn, err := upstream.Connect(path, upstream.Plain(path))
	if err != nil {
		return err
	}
	return errors.Join(use(newStore(conn)), conn.Close())
}

func newStore(conn *grpc.ClientConn) *store {
	return &store{
		namespaces: namespacesapi.NewNamespacesClient(conn), users: containersapi.NewContainersClient(conn),
		content: contentapi.NewContentClient(conn), snapshots: snapshotsapi.NewSnapshotsClient(conn),
		leases: leasesapi.NewLeasesClient(conn), tasks: tasksapi.NewTasksClient(conn), plugins: introspectionapi.NewIntrospectionClient(conn),
		runtime: runtimeapi.NewRuntimeServiceClient(conn), images: runtimeapi.NewImageServiceClient(conn),
	}
}

func withNamespace(ctx context.Context, namespace string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, namespaceHeader, namespace)
}

// spaces are all of containerd's namespaces.
func (s *store) spaces(ctx context.Context) ([]string, error) {
	answer, err := s.namespaces.List(ctx, &namespacesapi.ListNamespacesRequest{})
	if err != nil {
		return nil, fmt.Errorf("list containerd's namespaces: %w", errgrpc.ToNative(err))
	}
	var out []string
	for _, n := range answer.GetNamespaces() {
		out = append(out, n.GetName())
	}
	slices.Sort(out)
	return out, nil
}

// container is one of containerd's, in any namespace.
type container struct {
	*containersapi.Container
	namespace string
}

func (s *store) all(ctx context.Context) (out []container, _ error) {
	spaces, err := s.spaces(ctx)
	if err != nil {
		return nil, err
	}
	for _, space := range spaces {
		answer, err := s.users.List(withNamespace(ctx, space), &containersapi.ListContainersRequest{})
		if err != nil {
			return nil, fmt.Errorf("list the containers of %s: %w", space, errgrpc.ToNative(err))
		}
		for _, c := range answer.GetContainers() {
			out = append(out, container{c, space})
		}
	}
	return out, nil
}

// inUse is [ErrInUse] with the names of the users.
func inUse(users []string) error {
	return fmt.Errorf("%w by:\n  %s", ErrInUse, strings.Join(users, "\n  "))
}

// release takes the split snapshotter's pods from it, if that is allowed, and then its snapshots.
func (n node) release(ctx context.Context) error {
	return n.withStore(func(s *store) error {
		if n.restarts != nil {
			if err := n.restarts.vacate(ctx, s); err != nil {
				return err
			}
			if err := n.removeLostImages(ctx, s); err != nil {
				return err
			}
		}
		// containerd collects the snapshots of removed containers later.
		if err := s.collect(withNamespace(ctx, n.cfg.Runtime.Namespace)); err != nil {
			return fmt.Errorf("run containerd's garbage collection: %w", err)
		}
		return s.release(ctx)
	})
}

// removeLostImages removes the images that containerd could not unpack for its other snapshotter. The kubelet pulls them again.
func (n node) removeLostImages(ctx context.Context, s *store) error {
	lost, _ := n.lostImages(ctx, "", true) //nolint:errcheck // the plan has checked what it could
	return s.removeImages(ctx, lost)
}

func (s *store) removeImages(ctx context.Context, lost []string) error {
	for _, id := range lost {
		if _, err := s.images.RemoveImage(ctx, &runtimeapi.RemoveImageRequest{Image: &runtimeapi.ImageSpec{Image: id}}); err != nil {
			return fmt.Errorf("remove image %s, whose compressed layers are gone: %w", id, err)
		}
	}
	return nil
}

// release removes the split snapshotter's snapshots through containerd, with the labels that keep
// them: only image layers, which can be unpacked again. A container, or a snapshot that is being
// written or viewed, aborts it before anything is removed.
func (s *store) release(ctx context.Context) error {
	users, err := s.onSplit(ctx)
	if err != nil {
		return err
	}
	spaces, err := s.spaces(ctx)
	if err != nil {
		return err
	}
	layers := map[string][]*snapshotsapi.Info{}
	for _, space := range spaces {
		list, err := s.list(withNamespace(ctx, space))
		if err != nil {
			return fmt.Errorf("list the snapshots of %s: %w", space, err)
		}
		for _, info := range list {
			isOurs := strings.HasPrefix(info.GetName(), snapshot.PokePrefix)
			if info.GetKind() != snapshotsapi.Kind_COMMITTED && !isOurs {
				users = append(users, space+": snapshot "+info.GetName())
			}
		}
		layers[space] = list
	}
	if len(users) > 0 {
		return fmt.Errorf("%w\nNo snapshot was removed", inUse(users))
	}
	for _, space := range spaces {
		if err := s.unlabel(withNamespace(ctx, space), ctdconfig.Snapshotter, func(*contentapi.Info) bool { return true }); err != nil {
			return fmt.Errorf("remove the labels from the images of %s: %w", space, err)
		}
		refused := false
		for _, info := range childrenFirst(layers[space]) {
			_, err := s.snapshots.Remove(withNamespace(ctx, space), &snapshotsapi.RemoveSnapshotRequest{Snapshotter: ctdconfig.Snapshotter, Key: info.GetName()})
			// containerd's own garbage collection may be faster, now that the labels are removed. Only that removes a layer whose
			// child it has collected before: it leaves the link to the child (core/metadata/gc.go, remove).
			switch err := errgrpc.ToNative(err); {
			case errdefs.IsFailedPrecondition(err):
				refused = true
			case err != nil && !errdefs.IsNotFound(err):
				return fmt.Errorf("remove the snapshot %s of %s: %w", info.GetName(), space, err)
			}
		}
		if err := s.collect(withNamespace(ctx, space)); err != nil {
			return fmt.Errorf("run containerd's garbage collection in %s: %w", space, err)
		}
		if left, err := s.list(withNamespace(ctx, space)); refused && (err != nil || len(left) > 0) {
			return errors.Join(fmt.Errorf("containerd keeps %d snapshots of %s: `ctr -n %s leases ls` may show why", len(left), space, shell.Quote(space)), err)
		}
	}
	return nil
}

// collect has containerd collect garbage, and waits for it. containerd only forgets a removed
// snapshot at first; the garbage collection notifies the snapshotter some time later
// (core/metadata, snapshotter.Remove), and by then containerd may have been restarted without it.
// Deleting a lease synchronously makes it happen now.
func (s *store) collect(ctx context.Context) error {
	_, err := s.leases.Create(ctx, &leasesapi.CreateRequest{ID: leaseName})
	if err := errgrpc.ToNative(err); err != nil && !errdefs.IsAlreadyExists(err) {
		return err
	}
	_, err = s.leases.Delete(ctx, &leasesapi.DeleteRequest{ID: leaseName, Sync: true})
	return errgrpc.ToNative(err)
}

func (s *store) list(ctx context.Context) ([]*snapshotsapi.Info, error) {
	stream, err := s.snapshots.List(ctx, &snapshotsapi.ListSnapshotsRequest{Snapshotter: ctdconfig.Snapshotter})
	if err != nil {
		return nil, errgrpc.ToNative(err)
	}
	var out []*snapshotsapi.Info
	for {
		answer, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return out, nil
		}
		if err != nil {
			return nil, errgrpc.ToNative(err)
		}
		out = append(out, answer.GetInfo()...)
	}
}

// unlabel removes a snapshotter's label from the content that is chosen. An update with an empty value removes a label
// (containerd, core/metadata/boltutil, WriteLabels).
func (s *store) unlabel(ctx context.Context, snapshotter string, chosen func(*contentapi.Info) bool) error {
	label := inventory.SnapshotLabel + snapshotter
	stream, err := s.content.List(ctx, &contentapi.ListContentRequest{Filters: []string{fmt.Sprintf("labels.%q", label)}})
	if err != nil {
		return errgrpc.ToNative(err)
	}
	var digests []string
	for {
		answer, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return errgrpc.ToNative(err)
		}
		for _, info := range answer.GetInfo() {
			if info.GetLabels()[label] != "" && chosen(info) {
				digests = append(digests, info.GetDigest())
			}
		}
	}
	for _, d := range digests {
		_, err := s.content.Update(ctx, &contentapi.UpdateRequest{
			Info:       &contentapi.Info{Digest: d, Labels: map[string]string{label: ""}},
			UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"labels." + label}},
		})
		if err := errgrpc.ToNative(err); err != nil && !errdefs.IsNotFound(err) {
			return err
		}
	}
	return nil
}

// childrenFirst orders snapshots so that each comes before its parent, which can't be removed while
// it has a child.
func childrenFirst(list []*snapshotsapi.Info) []*snapshotsapi.Info {
	byName := map[string]*snapshotsapi.Info{}
	for _, info := range list {
		byName[info.GetName()] = info
	}
	depth := func(info *snapshotsapi.Info) (n int) {
		for ; info != nil && n <= len(list); n++ {
			info = byName[info.GetParent()]
		}
		return n
	}
	out := slices.Clone(list)
	slices.SortStableFunc(out, func(a, b *snapshotsapi.Info) int { return depth(b) - depth(a) })
	return out
}
