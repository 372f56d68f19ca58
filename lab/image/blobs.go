package image

import (
	"context"
	"io"
	"sync"

	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
)

type uploads interface {
	registry.BlobHandler
	registry.BlobStatHandler
	registry.BlobPutHandler
}

// blobStore serves layers from the images that have them. An upload would copy each several times, and hash it again.
type blobStore struct {
	uploads

	mu     sync.Mutex
	layers map[v1.Hash]v1.Layer // guarded by mu
}

func (s *blobStore) addLayers(image v1.Image) error {
	layers, err := image.Layers()
	if err != nil {
		return err
	}
	for _, layer := range layers {
		digest, err := layer.Digest()
		if err != nil {
			return err
		}
		s.mu.Lock()
		s.layers[digest] = layer
		s.mu.Unlock()
	}
	return nil
}

func (s *blobStore) layer(digest v1.Hash) v1.Layer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.layers[digest]
}

// Stat implements [registry.BlobStatHandler].
func (s *blobStore) Stat(ctx context.Context, repository string, digest v1.Hash) (int64, error) {
	if l := s.layer(digest); l != nil {
		return l.Size()
	}
	return s.uploads.Stat(ctx, repository, digest)
}

// Get implements [registry.BlobHandler].
func (s *blobStore) Get(ctx context.Context, repository string, digest v1.Hash) (io.ReadCloser, error) {
	if l := s.layer(digest); l != nil {
		return l.Compressed()
	}
	return s.uploads.Get(ctx, repository, digest)
}
