package cluster_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/cleave-cri/cleave/integration/cluster/random"
	"github.com/cleave-cri/cleave/lab/image"
)

const (
	ownImages = "images.test/scenario/"
	// A layer takes up to ownLayerMiB of the disk, and ownLayerTime to download. containerd fetches three at a time.
	ownLayerMiB, ownLayerTime = 10, 2 * time.Second
)

func ownImage(w random.Workload) string {
	return fmt.Sprint(ownImages, w.Name, "-", layerTime(w), ":", w.ImageMiB) // a repository has one speed
}

func layerTime(w random.Workload) time.Duration {
	if w.SlowRegistry {
		return 3 * ownLayerTime
	}
	return ownLayerTime
}

func (b *testbed) pushOwnImages(ctx context.Context, all []match) (err error) {
	for _, m := range all {
		for _, w := range m.Workloads {
			if w.ImageMiB > 0 {
				err = errors.Join(err, b.pushOwnImage(ctx, w))
			}
		}
	}
	return err
}

// pushOwnImage gives the registry busybox with layers that no other workload of a scenario has.
func (b *testbed) pushOwnImage(ctx context.Context, w random.Workload) error {
	built, err := image.Busybox(ctx, image.Config{})
	if err != nil {
		return err
	}
	for at := 0; at < w.ImageMiB; at += ownLayerMiB {
		layer, err := ownLayer(fmt.Sprint(w.Name, "-", at), min(ownLayerMiB, w.ImageMiB-at)<<20)
		if err != nil {
			return err
		}
		if built, err = mutate.AppendLayers(built, layer); err != nil {
			return err
		}
	}
	_, err = b.Registry.Push(ctx, ownImage(w), built)
	return errors.Join(err, b.Registry.Slow(ownImage(w), layerTime(w)))
}

// ownLayer compresses to 40 %, as programs do. Its blob and its file together take diskBytes.
func ownLayer(name string, diskBytes int) (v1.Layer, error) {
	content, noise := make([]byte, diskBytes*10/14), rand.NewChaCha8(sha256.Sum256([]byte(name)))
	for part := range slices.Chunk(content, 1<<20) {
		if _, err := noise.Read(part[:len(part)*4/10]); err != nil {
			return nil, err
		}
	}
	var blob bytes.Buffer
	packer, err := gzip.NewWriterLevel(&blob, gzip.BestSpeed)
	if err != nil {
		return nil, err
	}
	archive := tar.NewWriter(packer)
	if err := archive.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(content))}); err != nil {
		return nil, err
	}
	_, err = archive.Write(content)
	if err := errors.Join(err, archive.Close(), packer.Close()); err != nil {
		return nil, err
	}
	return tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(blob.Bytes())), nil })
}
