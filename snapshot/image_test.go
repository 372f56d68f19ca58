package snapshot

import (
	"context"
	"slices"
	"strings"
	"testing"

	containersapi "github.com/containerd/containerd/api/services/containers/v1"
	contentapi "github.com/containerd/containerd/api/services/content/v1"
	imagesapi "github.com/containerd/containerd/api/services/images/v1"
	introspectionapi "github.com/containerd/containerd/api/services/introspection/v1"
	namespacesapi "github.com/containerd/containerd/api/services/namespaces/v1"
	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	"github.com/containerd/containerd/api/types"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// shop is a containerd with images, by namespace.
type shop struct {
	images     map[string]map[string]string // targets by name
	containers map[string]map[string]string // images by ID
	labels     map[string]map[string]string // of blobs in k8s.io
	documents  map[string]string
}

type (
	shopNamespaces struct {
		namespacesapi.UnimplementedNamespacesServer
		*shop
	}
	shopImages struct {
		imagesapi.UnimplementedImagesServer
		*shop
	}
	shopContainers struct {
		containersapi.UnimplementedContainersServer
		*shop
	}
	shopContent struct {
		contentapi.UnimplementedContentServer
		*shop
	}
)

func calledIn(ctx context.Context) string {
	return strings.Join(metadata.ValueFromIncomingContext(ctx, namespaceHeader), ",")
}

func (s shopNamespaces) List(context.Context, *namespacesapi.ListNamespacesRequest) (*namespacesapi.ListNamespacesResponse, error) {
	return &namespacesapi.ListNamespacesResponse{Namespaces: []*namespacesapi.Namespace{{Name: "moby"}, {Name: "k8s.io"}}}, nil
}

func imageOf(name, target string) *imagesapi.Image {
	return &imagesapi.Image{Name: name, Target: &types.Descriptor{Digest: target}}
}

func (s shopImages) Get(ctx context.Context, r *imagesapi.GetImageRequest) (*imagesapi.GetImageResponse, error) {
	target, ok := s.images[calledIn(ctx)][r.GetName()]
	if !ok {
		return nil, status.Error(codes.NotFound, "no such image")
	}
	return &imagesapi.GetImageResponse{Image: imageOf(r.GetName(), target)}, nil
}

// List ignores the filter.
func (s shopImages) List(ctx context.Context, _ *imagesapi.ListImagesRequest) (*imagesapi.ListImagesResponse, error) {
	answer := &imagesapi.ListImagesResponse{}
	for name, target := range s.images[calledIn(ctx)] {
		answer.Images = append(answer.Images, imageOf(name, target))
	}
	return answer, nil
}

func (s shopContainers) ListStream(_ *containersapi.ListContainersRequest, out containersapi.Containers_ListStreamServer) error {
	for id, image := range s.containers[calledIn(out.Context())] {
		if err := out.Send(&containersapi.ListContainerMessage{Container: &containersapi.Container{ID: id, Image: image}}); err != nil {
			return err
		}
	}
	return nil
}

func (s shopContent) Info(ctx context.Context, r *contentapi.InfoRequest) (*contentapi.InfoResponse, error) {
	labels, ok := s.labels[r.GetDigest()]
	if !ok || calledIn(ctx) != "k8s.io" {
		return nil, status.Error(codes.NotFound, "no such blob")
	}
	return &contentapi.InfoResponse{Info: &contentapi.Info{Digest: r.GetDigest(), Size: 10, Labels: labels}}, nil
}

func (s shopContent) Read(r *contentapi.ReadContentRequest, out contentapi.Content_ReadServer) error {
	return out.Send(&contentapi.ReadContentResponse{Data: []byte(s.documents[r.GetDigest()])})
}

type shopSnapshots struct {
	snapshotsapi.UnimplementedSnapshotsServer
}

func (shopSnapshots) List(r *snapshotsapi.ListSnapshotsRequest, out snapshotsapi.Snapshots_ListServer) error {
	return out.Send(&snapshotsapi.ListSnapshotsResponse{Info: []*snapshotsapi.Info{{Name: calledIn(out.Context()) + " on " + r.GetSnapshotter(), Kind: snapshotsapi.Kind_ACTIVE}}})
}

// TestSnapshotsOfOtherNamespaces: Docker's are on the same disks, and none of CRI's
// containers.
func TestSnapshotsOfOtherNamespaces(t *testing.T) {
	t.Parallel()
	s := &shop{}
	conn := serve(t, func(server *grpc.Server) {
		namespacesapi.RegisterNamespacesServer(server, shopNamespaces{shop: s})
		introspectionapi.RegisterIntrospectionServer(server, nodePlugins{node: node{roots: map[string]string{"overlayfs": "/o"}}})
		containersapi.RegisterContainersServer(server, shopContainers{shop: s})
		snapshotsapi.RegisterSnapshotsServer(server, shopSnapshots{})
	})
	inv, err := NewStore(conn, "k8s.io").Inventory(t.Context())
	if err != nil || len(inv.Layers) != 2 {
		t.Fatalf("layers %+v, %v; want one of each namespace", inv.Layers, err)
	}
	if own, theirs := inv.Layers[0], inv.Layers[1]; own.Namespace != "" || own.Key != "k8s.io on overlayfs" || theirs.Namespace != "moby" || theirs.Class != Other {
		t.Errorf("layers %+v", inv.Layers)
	}
}

// TestImageBeforeItsDeletion: what containerd has of one image at this moment, also
// half removed, and with users in another namespace.
func TestImageBeforeItsDeletion(t *testing.T) {
	t.Parallel()
	const byDigest = "registry.example/app@manifest"
	source := func(more ...string) map[string]string {
		labels := map[string]string{inventory.LabelSource + "registry.example": "app"}
		for i, digest := range more {
			labels["containerd.io/gc.ref.content."+string(rune('a'+i))] = digest
		}
		return labels
	}
	for _, tc := range []struct {
		name   string
		change func(s *shop)
		names  string
		users  string
		why    string // it can't be pulled again
	}{
		{"whole", func(*shop) {}, "config registry.example/app:1 " + byDigest, "", ""},
		{"half removed", func(s *shop) { delete(s.images["k8s.io"], "config") }, "registry.example/app:1 " + byDigest, "", ""},
		{"used", func(s *shop) { s.containers["k8s.io"] = map[string]string{"c": "registry.example/app:1"} }, "config registry.example/app:1 " + byDigest, "k8s.io/c", ""},
		{"used in another namespace", func(s *shop) {
			s.images["moby"] = map[string]string{"theirs": "manifest"}
			s.containers["moby"] = map[string]string{"m": "theirs"}
		}, "config registry.example/app:1 " + byDigest, "moby/m", ""},
		{"a layer was imported", func(s *shop) { s.labels["layer"] = nil }, "config registry.example/app:1 " + byDigest, "", ""},
		{"its configuration was imported", func(s *shop) { s.labels["config"] = nil }, "config registry.example/app:1 " + byDigest, "", "its blob config came from no registry"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			s := &shop{
				images:     map[string]map[string]string{"k8s.io": {"config": "manifest", "registry.example/app:1": "manifest", byDigest: "manifest", "another": "other"}},
				containers: map[string]map[string]string{"k8s.io": {"x": "another"}},
				labels:     map[string]map[string]string{"manifest": source("config", "layer", "discarded"), "config": source(), "layer": source()},
				documents: map[string]string{
					"manifest": `{"config": {"digest": "config", "size": 10}, "layers": [{"digest": "layer", "size": 10}]}`, "config": `{"rootfs": {"diff_ids": ["sha256:1"]}}`,
				},
			}
			tc.change(s)
			conn := serve(t, func(server *grpc.Server) {
				namespacesapi.RegisterNamespacesServer(server, shopNamespaces{shop: s})
				imagesapi.RegisterImagesServer(server, shopImages{shop: s})
				containersapi.RegisterContainersServer(server, shopContainers{shop: s})
				contentapi.RegisterContentServer(server, shopContent{shop: s})
			})
			image, err := NewStore(conn, "k8s.io").Image(t.Context(), []string{"config", "registry.example/app:1"})
			if err != nil {
				t.Fatal(err)
			}
			var users []string
			for _, u := range image.Users {
				users = append(users, u.Namespace+"/"+u.ID)
			}
			if names := strings.Join(slices.Sorted(slices.Values(image.Names)), " "); names != tc.names || strings.Join(users, " ") != tc.users || image.NotRepullable != tc.why {
				t.Errorf("names %s, users %v, not re-pullable: %q", names, users, image.NotRepullable)
			}
			if _, err := NewStore(conn, "k8s.io").Image(t.Context(), []string{"gone"}); status.Code(err) != codes.NotFound {
				t.Errorf("an image that does not exist: %v", err)
			}
			if _, err := NewStore(conn, "k8s.io").Image(t.Context(), []string{"registry.example/app:1", "another"}); err == nil {
				t.Error("two images are taken for one")
			}
		})
	}
}
