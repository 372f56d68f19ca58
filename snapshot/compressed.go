package snapshot

import (
	"context"
	"encoding/json"
	"fmt"

	diffapi "github.com/containerd/containerd/api/services/diff/v1"
	"github.com/containerd/containerd/api/types"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
)

// configRef is the label of a manifest with its configuration's digest. containerd sets
// it when the manifest arrives, so that a partly pulled image has it, too (containerd,
// core/images/mediatypes.go: ChildGCLabels).
const configRef = "containerd.io/gc.ref.content.config"

// CompressedLayers are the blobs of the layers in a store, as they were when it was read.
type CompressedLayers struct {
	store     *Store
	byChainID map[string]compressed
}

// compressed is the blob of a layer.
type compressed struct {
	digest    string
	sizeBytes int64
	// diffID is the digest of its uncompressed content.
	diffID string
}

// CompressedLayers lists the blobs of layers.
func (s *Store) CompressedLayers(ctx context.Context) (*CompressedLayers, error) {
	blobs, err := s.blobs(ctx)
	if err != nil {
		return nil, errgrpc.ToNative(err)
	}
	sizes, manifests := map[string]int64{}, []string{}
	for i := range blobs {
		b := &blobs[i]
		sizes[b.Digest] = b.SizeBytes
		if b.Labels[configRef] != "" && b.SizeBytes <= maxDocumentBytes {
			manifests = append(manifests, b.Digest)
		}
	}
	layers := map[string]compressed{}
	for _, digest := range manifests {
		var manifest imageDocument
		if err := s.readDocument(ctx, digest, &manifest); err != nil {
			return nil, err
		}
		if manifest.Config == nil || sizes[manifest.Config.Digest] > maxDocumentBytes {
			continue
		}
		var config imageConfig
		if err := s.readDocument(ctx, manifest.Config.Digest, &config); err != nil {
			return nil, err
		}
		diffIDs := config.RootFS.DiffIDs
		if len(diffIDs) != len(manifest.Layers) {
			continue // not an image of ordinary layers
		}
		for i, chainID := range chainIDs(diffIDs) {
			blob := manifest.Layers[i].Digest
			if size, there := sizes[blob]; there {
				layers[chainID] = compressed{digest: blob, sizeBytes: size, diffID: diffIDs[i]}
			}
		}
	}
	return &CompressedLayers{store: s, byChainID: layers}, nil
}

// readDocument reads a manifest or a configuration; one that is gone or no JSON stays empty.
func (s *Store) readDocument(ctx context.Context, digest string, to any) error {
	content, there, err := s.readBlob(ctx, digest)
	if err != nil || !there {
		return errgrpc.ToNative(err)
	}
	_ = json.Unmarshal(content, to) //nolint:errcheck // containerd can't read it either
	return nil
}

// anyCompression is the media type with which containerd finds out how a layer is
// compressed (containerd, core/images/mediatypes.go: DiffCompression).
const anyCompression = "application/vnd.docker.image.rootfs.diff.tar"

// Unpack makes containerd unpack the layer of a chain ID into mounts, as when its image is
// pulled. The error is errdefs.ErrNotFound if its blob is gone.
func (l *CompressedLayers) Unpack(ctx context.Context, chainID string, mounts []*types.Mount) error {
	blob, there := l.byChainID[chainID]
	if !there {
		return fmt.Errorf("containerd has no compressed layer for it: %w", errdefs.ErrNotFound)
	}
	answer, err := diffapi.NewDiffClient(l.store.conn).Apply(l.store.in(ctx), &diffapi.ApplyRequest{
		Diff:   &types.Descriptor{MediaType: anyCompression, Digest: blob.digest, Size: blob.sizeBytes},
		Mounts: mounts,
	})
	if err != nil {
		return fmt.Errorf("unpack blob %s: %w", blob.digest, errgrpc.ToNative(err))
	}
	if got := answer.GetApplied().GetDigest(); got != blob.diffID {
		return fmt.Errorf("unpack blob %s: it is damaged: its content has digest %s, want %s", blob.digest, got, blob.diffID)
	}
	return nil
}
