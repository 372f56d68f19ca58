package snapshot

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	contentapi "github.com/containerd/containerd/api/services/content/v1"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// maxDocumentBytes is the largest index, manifest or configuration that is read;
// registries accept manifests of up to 4 MiB. An image with a larger document
// counts as unresolvable.
const maxDocumentBytes = 8 << 20

// descriptor is a reference in an index or manifest (OCI image-spec,
// descriptor.md).
type descriptor struct {
	Digest   string              `json:"digest"`
	Size     int64               `json:"size"`
	Platform *platforms.Platform `json:"platform"`
}

// imageDocument has the relevant fields of an index, a manifest or an image's
// configuration; the fields show which of them it is.
type imageDocument struct {
	Manifests []descriptor `json:"manifests"`
	Config    *descriptor  `json:"config"`
	Layers    []descriptor `json:"layers"`
	imageConfig
}

// imageConfig has the relevant fields of an image's configuration.
type imageConfig struct {
	RootFS struct {
		DiffIDs []string `json:"diff_ids"`
	} `json:"rootfs"`
}

// documentKind is the expected kind of a document.
type documentKind int

const (
	manifestOrIndex documentKind = iota
	configuration
)

// parseDocument decodes an index, manifest or configuration.
func parseDocument(content []byte, kind documentKind, platform platforms.MatchComparer) (inventory.Document, error) {
	var d imageDocument
	if kind == configuration {
		// A configuration also has a "config", of another type.
		var c imageConfig
		if err := json.Unmarshal(content, &c); err != nil {
			return inventory.Document{}, err
		}
		return inventory.Document{ChainIDs: chainIDs(c.RootFS.DiffIDs), SizeBytes: int64(len(content))}, nil
	}
	if err := json.Unmarshal(content, &d); err != nil {
		return inventory.Document{}, err
	}
	out := inventory.Document{SizeBytes: int64(len(content))}
	if d.Config != nil {
		out.Config, out.ConfigSizeBytes = d.Config.Digest, d.Config.Size
		for _, l := range d.Layers {
			out.Layers = append(out.Layers, inventory.Descriptor{Digest: l.Digest, SizeBytes: l.Size})
		}
		return out, nil
	}
	for _, m := range forPlatform(d.Manifests, platform) {
		out.Manifests = append(out.Manifests, m.Digest)
	}
	return out, nil
}

// forPlatform returns the manifests of an index that match a platform, in
// containerd's order of preference: those that specify their platform before
// those that don't (containerd, core/images/image.go: Manifest).
func forPlatform(all []descriptor, platform platforms.MatchComparer) (out []descriptor) {
	for _, m := range all {
		if m.Platform == nil || platform.Match(*m.Platform) {
			out = append(out, m)
		}
	}
	slices.SortStableFunc(out, func(a, b descriptor) int {
		switch {
		case a.Platform == nil && b.Platform == nil:
			return 0
		case a.Platform == nil:
			return 1
		case b.Platform == nil:
			return -1
		case platform.Less(*a.Platform, *b.Platform):
			return -1
		case platform.Less(*b.Platform, *a.Platform):
			return 1
		default:
			return 0
		}
	})
	return out
}

// chainIDs are the names of layers' snapshots, which depend on their content and
// on the layers below (OCI image-spec, config.md, "Layer ChainID").
func chainIDs(diffIDs []string) []string {
	out := make([]string, len(diffIDs))
	for i, diff := range diffIDs {
		if i == 0 {
			out[i] = diff
			continue
		}
		sum := sha256.Sum256([]byte(out[i-1] + " " + diff))
		out[i] = "sha256:" + hex.EncodeToString(sum[:])
	}
	return out
}

// readBlobBelow reads a small blob from its file below the content store's folder, which costs far
// less than a call. If that is not there or has other content, it asks containerd.
func (s *Store) readBlobBelow(ctx context.Context, contentRoot, name string) (content []byte, ok bool, err error) {
	if d, err := digest.Parse(name); err == nil && contentRoot != "" {
		content, err := readAtMost(filepath.Join(contentRoot, "blobs", d.Algorithm().String(), d.Encoded()), maxDocumentBytes)
		if err == nil && d.Algorithm().FromBytes(content) == d {
			return content, true, nil
		}
	}
	return s.readBlob(ctx, name)
}

func readAtMost(path string, bytes int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // only read
	return io.ReadAll(io.LimitReader(f, bytes))
}

// readBlob reads a small blob. ok is false if it no longer exists.
func (s *Store) readBlob(ctx context.Context, digest string) (content []byte, ok bool, err error) {
	stream, err := contentapi.NewContentClient(s.conn).Read(s.in(ctx), &contentapi.ReadContentRequest{Digest: digest})
	if err == nil {
		err = each(stream.Recv, func(part *contentapi.ReadContentResponse) { content = append(content, part.GetData()...) })
	}
	switch {
	case err == nil:
		return content, true, nil
	case status.Code(err) == codes.NotFound:
		return nil, false, nil
	default:
		return nil, false, fmt.Errorf("read blob %s: %w", digest, err)
	}
}
