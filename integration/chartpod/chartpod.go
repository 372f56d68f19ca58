// Package chartpod gives tests the pod of the Helm chart, as Helm renders it, and an image for it.
package chartpod

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
)

const (
	repository, tag = "images.test/cleave", "1"
	// Ref is the name under which the pod asks for [Image].
	Ref = repository + ":" + tag
)

// Image has a statically linked cleave and nothing else, like that of a release.
func Image(program string) (v1.Image, error) {
	content, err := os.ReadFile(program)
	if err != nil {
		return nil, err
	}
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	if err := w.WriteHeader(&tar.Header{Name: "cleave", Mode: 0o755, Size: int64(len(content))}); err != nil {
		return nil, err
	}
	_, err = w.Write(content)
	if err := errors.Join(err, w.Close()); err != nil {
		return nil, err
	}
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(archive.Bytes())), nil }
	layer, err := tarball.LayerFromOpener(open, tarball.WithCompressionLevel(gzip.BestSpeed), tarball.WithCompressedCaching)
	if err != nil {
		return nil, err
	}
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"}, Config: v1.Config{Entrypoint: []string{"/cleave"}},
	})
	if err != nil {
		return nil, err
	}
	return mutate.AppendLayers(image, layer)
}

// Render returns the chart's objects for `kubectl apply`. values is the text of a values file, and flags are further ones of
// `helm template`.
func Render(ctx context.Context, namespace, values string, flags ...string) ([]byte, error) {
	return helm(ctx, values, []string{"template", "cleave", "--namespace", namespace}, flags...)
}

// Lint fails if `helm lint` has so much as a warning for the chart with the text of a values file.
func Lint(ctx context.Context, values string) error {
	_, err := helm(ctx, values, []string{"lint", "--strict"})
	return err
}

// helm runs a command that needs no cluster on the checkout's chart.
func helm(ctx context.Context, values string, command []string, flags ...string) ([]byte, error) {
	program, err := bin.Path(ctx, "helm")
	if err != nil {
		return nil, err
	}
	module, err := exec.CommandContext(ctx, "go", "env", "GOMOD").Output()
	if err != nil {
		return nil, fmt.Errorf("find the checkout: %w", err)
	}
	chart := filepath.Join(filepath.Dir(string(module)), "deploy")
	args := slices.Concat(command, []string{chart, "--values=-", "--set-string=image.repository=" + repository + ",image.tag=" + tag}, flags)
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), "KUBECONFIG="+os.DevNull)
	cmd.Stdin, cmd.Stderr = strings.NewReader(values), &said
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("helm %s: %w: %s%s", command[0], err, out, &said)
	}
	return out, nil
}

// Pod is the DaemonSet's pod with `proxy: false`, named cleave. It refers to no other object, so it also runs without
// controllers, or as a static pod: its configuration is in an annotation, it has no token, and its priority class is a built-in one.
func Pod(ctx context.Context, namespace, values string) (*corev1.Pod, error) {
	objects, err := Render(ctx, namespace, values, "--set=proxy=false,priorityClassName=system-node-critical", "--show-only=templates/daemonset.yaml")
	if err != nil {
		return nil, err
	}
	var config corev1.ConfigMap
	var set appsv1.DaemonSet
	decoder := yaml.NewYAMLToJSONDecoder(bytes.NewReader(objects))
	if err := errors.Join(decoder.Decode(&config), decoder.Decode(&set)); err != nil {
		return nil, fmt.Errorf("read the chart's ConfigMap and DaemonSet: %w", err)
	}
	pod := &corev1.Pod{ObjectMeta: set.Spec.Template.ObjectMeta, Spec: set.Spec.Template.Spec}
	pod.APIVersion, pod.Kind, pod.Namespace, pod.Name = "v1", "Pod", namespace, "cleave"
	pod.Spec.ServiceAccountName = ""
	const file = "config.yaml"
	pod.Annotations[file] = config.Data[file]
	for i, volume := range pod.Spec.Volumes {
		switch {
		case volume.ConfigMap != nil:
			item := corev1.DownwardAPIVolumeFile{Path: file, FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.annotations['" + file + "']"}}
			pod.Spec.Volumes[i].VolumeSource = corev1.VolumeSource{DownwardAPI: &corev1.DownwardAPIVolumeSource{Items: []corev1.DownwardAPIVolumeFile{item}}}
		case volume.Projected != nil:
			pod.Spec.Volumes[i].VolumeSource = corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}}
		}
	}
	return pod, nil
}
