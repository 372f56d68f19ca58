package leftovers

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	contentapi "github.com/containerd/containerd/api/services/content/v1"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"google.golang.org/grpc/metadata"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/image"
)

// Verify is a shell command that fails in a container of one of these images unless it has all files unchanged.
const Verify = `echo -n "$SUMS" | sha256sum -c`

// layerBytes is enough for a download to be slowed down.
const layerBytes = 64 << 10

// layer has one file.
type layer struct {
	v1.Layer
	// sum is the file's SHA-256, blob the layer's.
	file, sum, blob string
}

func (s *Set) newLayer(file string) (layer, error) {
	var archive bytes.Buffer
	content, w := s.content(layerBytes), tar.NewWriter(&archive)
	begun := w.WriteHeader(&tar.Header{Name: file, Mode: 0o644, Size: int64(len(content))})
	_, err := w.Write(content)
	err = errors.Join(begun, err, w.Close())
	return layer{
		Layer: static.NewLayer(archive.Bytes(), types.DockerUncompressedLayer),
		file:  file, sum: fmt.Sprintf("%x", sha256.Sum256(content)), blob: fmt.Sprintf("%x", sha256.Sum256(archive.Bytes())),
	}, err
}

// build makes an image of busybox, a layer that it shares with some others, and one of its own.
func (s *Set) build(kind string, shared layer) (name string, built v1.Image, _ error) {
	own, err := s.newLayer(fmt.Sprint(kind, len(s.layers)))
	if err != nil {
		return "", nil, err
	}
	name = "registry.lab/" + own.file + ":1"
	s.layers[name] = []layer{shared, own}
	if built, err = mutate.AppendLayers(s.base, shared.Layer, own.Layer); err != nil {
		return "", nil, err
	}
	sums := fmt.Sprintf("SUMS=%s  /%s\n%s  /%s\n", shared.sum, shared.file, own.sum, own.file)
	built, err = mutate.Config(built, v1.Config{Env: []string{"PATH=/bin", sums}})
	return name, built, err
}

// Push adds a new image to the registry. Each of its layers takes that long to download.
func (s *Set) Push(layerTime time.Duration) (name string) {
	s.t.Helper()
	name, built, err := s.build("app", s.shared[s.random.IntN(len(s.shared))])
	testnode.Must(s.t, err)
	_, err = s.node.Registry.Push(s.t.Context(), name, built)
	testnode.Must(s.t, err, s.node.Registry.Slow(name, layerTime))
	return name
}

// Pull adds a new image to the registry and to the node.
func (s *Set) Pull() (name string) {
	s.t.Helper()
	name = s.Push(0)
	_, err := s.client.Pull(s.t.Context(), name)
	testnode.Must(s.t, err)
	return name
}

// Import adds an image to the node that no registry has, with the lower layers of one that was pulled.
func (s *Set) Import(pulled string) (name string) {
	s.t.Helper()
	name, built, err := s.build("imported", s.layers[pulled][0])
	testnode.Must(s.t, err)
	archive := filepath.Join(s.t.TempDir(), "image.tar")
	ctr, err := bin.Get(s.t.Context(), os.Stderr, "ctr")
	testnode.Must(s.t, err, image.Save(archive, name, built))
	s.run(ctr[0], "--address", s.node.Runtime.Socket(), "--namespace", namespace, "images", "import", "--local", archive)
	return name
}

// BreakPull kills containerd in the middle of a download, and starts it again.
func (s *Set) BreakPull() {
	s.t.Helper()
	name, ended := s.Push(10*time.Second), make(chan error, 1)
	go func() { // ends with containerd
		_, err := s.client.Pull(s.t.Context(), name)
		ended <- err
	}()
	begun := func() error {
		if !slices.ContainsFunc(s.downloads(), func(d *contentapi.Status) bool { return d.GetTotal() >= layerBytes && d.GetTotal() < 2*layerBytes }) {
			return errors.New("containerd has no download of a layer of " + name)
		}
		return nil
	}
	s.Await("the pull has begun", begun)
	testnode.Must(s.t, s.node.Runtime.Kill())
	if <-ended == nil {
		s.t.Fatalf("the pull of %s was complete before containerd was killed", name)
	}
	testnode.Must(s.t, s.node.Runtime.Start(s.t.Context()))
	s.client = testnode.Dial(s.t, s.node.Runtime.Endpoint()) // the old one may be backing off
	testnode.Must(s.t, begun())
}

func (s *Set) downloads() []*contentapi.Status {
	s.t.Helper()
	list, err := contentapi.NewContentClient(s.client.Conn()).ListStatuses(s.inNamespace(), &contentapi.ListStatusesRequest{})
	testnode.Must(s.t, err)
	return list.GetStatuses()
}

// namespace is the CRI's.
const namespace = "k8s.io"

func (s *Set) inNamespace() context.Context {
	return metadata.AppendToOutgoingContext(s.t.Context(), "containerd-namespace", namespace)
}
