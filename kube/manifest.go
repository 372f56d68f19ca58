package kube

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/yaml"
)

// SourceManifests is the name of [Manifests] as a source.
const SourceManifests = "static pods"

const (
	// maxManifest bounds one file, with the kubelet's own limit (pkg/kubelet/config/file_linux.go
	// reads 10 MiB).
	maxManifest = 10 << 20
	// maxManifests bounds the number of files.
	maxManifests = 500
)

// Manifests has the names of static pods from their files. It protects them if no other source
// reports them; their requests are not read, because they are never evicted.
type Manifests struct {
	path, node string
	every      time.Duration

	mu   sync.Mutex
	last Snapshot // guarded by mu
}

var _ Source = (*Manifests)(nil)

// NewManifests prepares a Manifests for the kubelet's staticPodPath, a folder or one file; Run
// fills it.
func NewManifests(path, node string, every time.Duration) *Manifests {
	return &Manifests{path: path, node: node, every: every, last: Snapshot{Source: SourceManifests}}
}

// Run reads the folder until ctx ends.
func (m *Manifests) Run(ctx context.Context) error {
	tick := time.NewTicker(m.every)
	defer tick.Stop()
	for {
		m.read()
		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Pods implements [Source].
func (m *Manifests) Pods() Snapshot {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.last
}

func (m *Manifests) read() {
	now := time.Now()
	pods, odd, err := ReadManifests(m.path)
	var names []string
	for _, p := range pods { // the kubelet appends the node's name (pkg/kubelet/config/common.go)
		names = append(names, p.Name+"-"+strings.ToLower(m.node))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.last.Problem = ""
	switch {
	case err != nil:
		m.last.Problem = fmt.Sprintf("read static pods: %v", err)
		return
	case len(odd) > 0:
		// The kubelet may have read a file before it was broken: names stay known.
		m.last.Problem = "could not be read: " + problems(odd)
		for _, name := range m.last.Static {
			if !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	m.last.Static, m.last.AsOf = names, now
}

// Manifest is the file of a static pod.
type Manifest struct {
	// Name is namespace/name.
	Name   string
	Images []string
}

// ReadManifests lists the pods that the kubelet creates from the files of a folder, and the files that can't be read.
// It skips what the kubelet skips: folders, and files with a leading dot.
func ReadManifests(path string) (pods []Manifest, odd []string, _ error) {
	info, err := os.Stat(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil, nil // as on many worker nodes
	}
	if err != nil {
		return nil, nil, err
	}
	files := []string{path}
	if info.IsDir() {
		entries, err := os.ReadDir(path)
		if err != nil {
			return nil, nil, err
		}
		files = files[:0]
		for _, e := range entries {
			if !strings.HasPrefix(e.Name(), ".") {
				files = append(files, filepath.Join(path, e.Name()))
			}
		}
	}
	if len(files) > maxManifests {
		return nil, nil, fmt.Errorf("%s has %d files, more than %d", path, len(files), maxManifests)
	}
	for _, file := range files {
		pod, err := readManifest(file)
		switch {
		case err != nil:
			odd = append(odd, fmt.Sprintf("%s: %v", file, err))
		case pod != nil:
			pods = append(pods, *pod)
		}
	}
	return pods, odd, nil
}

// readManifest returns nil if it is not a regular file.
func readManifest(file string) (_ *Manifest, err error) {
	// Opening a named pipe would block.
	info, err := os.Stat(file)
	if err != nil || !info.Mode().IsRegular() {
		return nil, err
	}
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	data, err := io.ReadAll(io.LimitReader(f, maxManifest+1))
	if err != nil {
		return nil, err
	}
	if len(data) > maxManifest {
		return nil, fmt.Errorf("it is larger than %d MiB", maxManifest>>20)
	}
	text, err := yaml.ToJSON(data)
	if err != nil {
		return nil, err
	}
	var pod struct {
		Kind     string `json:"kind"`
		Metadata struct {
			Name      string `json:"name"`
			Namespace string `json:"namespace"`
		} `json:"metadata"`
	}
	if err := json.Unmarshal(text, &pod); err != nil {
		return nil, err
	}
	if pod.Kind != "Pod" || pod.Metadata.Name == "" {
		return nil, fmt.Errorf("it is not a pod with a name (kind %q)", pod.Kind)
	}
	var rest struct {
		Spec wireSpec `json:"spec"`
	}
	_ = json.Unmarshal(text, &rest) //nolint:errcheck // a field of the wrong type hides neither the name nor the images
	return &Manifest{Name: cmp.Or(pod.Metadata.Namespace, metav1.NamespaceDefault) + "/" + pod.Metadata.Name, Images: rest.Spec.images()}, nil
}
