package leftovers

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	imagesapi "github.com/containerd/containerd/api/services/images/v1"
	leasesapi "github.com/containerd/containerd/api/services/leases/v1"
	"github.com/google/go-cmp/cmp"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
)

// Keep notes the contents of files, and of all files in folders, for [Set.CheckIntact].
func (s *Set) Keep(paths ...string) {
	s.t.Helper()
	for _, path := range paths {
		path, err := filepath.EvalSymlinks(path)
		testnode.Must(s.t, err, filepath.WalkDir(path, func(file string, d fs.DirEntry, err error) error {
			if err == nil && d.Type().IsRegular() {
				s.kept[file], err = checksum(file)
			}
			return err
		}))
	}
}

func checksum(path string) (uint32, error) {
	file, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	sum := crc32.NewIEEE()
	_, err = io.Copy(sum, file)
	return sum.Sum32(), errors.Join(err, file.Close())
}

// CheckIntact compares the files that have to stay. It removes the mounts that hide some.
func (s *Set) CheckIntact() {
	s.t.Helper()
	for _, uncover := range s.uncover {
		uncover()
	}
	for file, want := range s.kept {
		if got, err := checksum(file); err != nil || got != want {
			s.t.Errorf("%s has the checksum %x, want %x: %v", file, got, want, err)
		}
	}
}

// Images returns a name of each image that the CRI lists: its tag, unless it has lost that. The CRI learns of deletions
// by events, so this waits until it agrees with containerd's records.
func (s *Set) Images() (names []string) {
	s.t.Helper()
	s.Await("the CRI lists the images that containerd has", func() error {
		listed, err := s.client.Images.ListImages(s.t.Context(), &runtimeapi.ListImagesRequest{})
		testnode.Must(s.t, err)
		records, err := imagesapi.NewImagesClient(s.client.Conn()).List(s.inNamespace(), &imagesapi.ListImagesRequest{})
		testnode.Must(s.t, err)
		unlisted := map[string]bool{}
		for _, r := range records.GetImages() {
			unlisted[r.GetName()] = true
		}
		names = nil
		for _, image := range listed.GetImages() {
			all := slices.Concat(image.GetRepoTags(), image.GetRepoDigests(), []string{image.GetId()})
			if names = append(names, all[0]); !unlisted[all[0]] {
				return fmt.Errorf("%s has no record", all[0])
			}
			for _, name := range all {
				delete(unlisted, name)
			}
		}
		if len(unlisted) > 0 {
			return fmt.Errorf("it lacks %v", unlisted)
		}
		return nil
	})
	slices.Sort(names)
	return names
}

// Containers lists the containers in a state.
func (s *Set) Containers(state runtimeapi.ContainerState) []*runtimeapi.Container {
	s.t.Helper()
	filter := &runtimeapi.ContainerFilter{State: &runtimeapi.ContainerStateValue{State: state}}
	list, err := s.client.Runtime.ListContainers(s.t.Context(), &runtimeapi.ListContainersRequest{Filter: filter})
	testnode.Must(s.t, err)
	return list.GetContainers()
}

// CheckPruned checks that the node has exactly these images, and nothing that a prune deletes by default. The newest
// instance of each container has to be running.
func (s *Set) CheckPruned(images ...string) {
	s.t.Helper()
	if diff := cmp.Diff(slices.Sorted(slices.Values(images)), s.Images()); diff != "" {
		s.t.Errorf("the images (-want +got):\n%s", diff)
	}
	for _, c := range s.Containers(runtimeapi.ContainerState_CONTAINER_EXITED) {
		s.t.Errorf("an old container is left: %v", c)
	}
	leases, err := leasesapi.NewLeasesClient(s.client.Conn()).List(s.inNamespace(), &leasesapi.ListRequest{})
	testnode.Must(s.t, err)
	for _, l := range leases.GetLeases() {
		if l.GetLabels()["containerd.io/gc.expire"] != "" {
			s.t.Errorf("the lease of a pull is left: %v", l)
		}
	}
	for _, pattern := range slices.Concat(s.garbage, s.storeGarbage(images)) {
		if left, err := filepath.Glob(pattern); err != nil || len(left) > 0 {
			s.t.Errorf("%q are left: %v", left, err)
		}
	}
}

// storeGarbage are patterns for downloads, and for the blobs and files of layers that none of some images has.
func (s *Set) storeGarbage(images []string) []string {
	content := filepath.Join(s.node.Runtime.Root(), "io.containerd.content.v1.content")
	unpacked := filepath.Join(s.node.Runtime.Root(), "io.containerd.snapshotter.v1.overlayfs", "snapshots", "*", "fs")
	patterns, seen := []string{filepath.Join(content, "ingest", "*")}, map[string]bool{}
	for _, name := range images {
		for _, l := range s.layers[name] {
			seen[l.file] = true
		}
	}
	for _, layers := range s.layers {
		for _, l := range layers {
			if !seen[l.file] {
				seen[l.file], patterns = true, append(patterns, filepath.Join(content, "blobs", "sha256", l.blob), filepath.Join(unpacked, l.file))
			}
		}
	}
	return patterns
}
