package kubectl

import (
	"cmp"
	"context"
	"debug/elf"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/internal/lib/shell"
)

// triedImages is how many images of each kind are tried.
const triedImages = 3

// podImage is an image, with what a pod needs to use it.
type podImage struct {
	name    string
	secrets []corev1.LocalObjectReference
	// pull allows the kubelet to ask the registry.
	pull bool
}

// imageOf is the first image of a pod, for another pod in a namespace. Since Kubernetes 1.35 an image that was pulled with a
// secret needs that secret even if the node has it (pkg/kubelet/images/pullmanager), and a pod has only those of its namespace.
func imageOf(p corev1.Pod, namespace string) podImage {
	image := podImage{name: p.Spec.Containers[0].Image}
	if p.Namespace == namespace {
		image.secrets = p.Spec.ImagePullSecrets
	}
	return image
}

// imagesAndProgram returns the images to try on a node. program is nil if the image is cleave's own.
func (c *Cluster) imagesAndProgram(ctx context.Context, spec debugSpec) (images []podImage, program []byte, err error) {
	node, named := spec.node, []podImage{{name: c.Debug.Image, pull: true}}
	if c.Debug.Image != "" && c.Debug.Program == "" {
		return named, nil, nil
	}
	if loader, _ := loaderOf(node); loader == "" {
		return nil, nil, fmt.Errorf("node %s has the architecture %s: name cleave's image for that with --image", node.Name, node.Status.NodeInfo.Architecture)
	}
	if program, err = findProgram(c.Debug.Program, node.Status.NodeInfo.Architecture); err != nil || c.Debug.Image != "" {
		return named, program, err
	}
	var pods []corev1.Pod
	for _, namespace := range slices.Compact([]string{metav1.NamespaceSystem, spec.namespace}) {
		more, _ := c.podsOn(ctx, namespace, node.Name) //nolint:errcheck // then there is none
		for i := range more {
			pods = append(pods, more[i].Pod)
		}
	}
	if images = presentImages(node, pods, spec.namespace); len(images) == 0 {
		return nil, nil, fmt.Errorf("node %s lists no image: try again in a minute if it is new, or name cleave's with --image, or any other with --image and --program", node.Name)
	}
	return images, program, nil
}

// presentImages are images that the node has, the best first: that of sandboxes, those of running pods, and the smallest. The
// first is often unknown, since a node lists only its 50 largest. Only the kubelet knows which of them need credentials.
func presentImages(node *corev1.Node, pods []corev1.Pod, namespace string) (out []podImage) {
	var sandboxes, running, listed []podImage
	for _, image := range slices.SortedStableFunc(slices.Values(node.Status.Images), func(a, b corev1.ContainerImage) int { return cmp.Compare(a.SizeBytes, b.SizeBytes) }) {
		if n := len(image.Names); n > 0 && sandboxImage.MatchString(image.Names[n-1]) { // tags come after digests
			sandboxes = append(sandboxes, podImage{name: image.Names[n-1]})
		} else if n > 0 {
			listed = append(listed, podImage{name: image.Names[n-1]})
		}
	}
	for _, p := range slices.SortedStableFunc(slices.Values(pods), func(a, b corev1.Pod) int { return len(a.Spec.ImagePullSecrets) - len(b.Spec.ImagePullSecrets) }) {
		if p.Status.Phase == corev1.PodRunning {
			running = append(running, imageOf(p, namespace))
		}
	}
	for _, kind := range [][]podImage{sandboxes, running, listed} {
		most := len(out) + triedImages
		for _, image := range kind {
			if len(out) < most && !slices.ContainsFunc(out, func(o podImage) bool { return o.name == image.name && len(o.secrets) >= len(image.secrets) }) {
				out = append(out, image)
			}
		}
	}
	if len(out) > 0 { // for a kubelet with the policy AlwaysVerify
		out = append(out, podImage{name: out[0].name, secrets: out[0].secrets, pull: true})
	}
	return out
}

// sandboxImage matches the usual names of that image.
var sandboxImage = regexp.MustCompile(`(pause|sandbox)(-\w+)?[:@][^/]*$`)

// ProgramName is the name of cleave for nodes of an architecture, beside the plugin.
func ProgramName(architecture string) string { return "cleave_linux_" + architecture }

// findProgram reads cleave for an architecture: the named file, or else one beside the plugin or in PATH.
func findProgram(named, architecture string) ([]byte, error) {
	if named != "" {
		if err := runsOn(named, architecture); err != nil {
			return nil, fmt.Errorf("--program %s: %w", shell.Quote(named), err)
		}
		return os.ReadFile(named)
	}
	own, _ := os.Executable()            //nolint:errcheck // then PATH is left
	own, _ = filepath.EvalSymlinks(own)  //nolint:errcheck // as above
	inPath, _ := exec.LookPath("cleave") //nolint:errcheck // as below
	for _, file := range []string{filepath.Join(filepath.Dir(own), ProgramName(architecture)), filepath.Join(filepath.Dir(own), "cleave"), inPath} {
		if filepath.IsAbs(file) && runsOn(file, architecture) == nil {
			return os.ReadFile(file)
		}
	}
	return nil, fmt.Errorf("the node needs cleave for linux/%s, and there is none beside this plugin or in PATH: put %s from the plugin's archive beside it, or use --program or --image", architecture, ProgramName(architecture))
}

// runsOn returns nil if a file is a program for Linux on an architecture.
func runsOn(file, architecture string) error {
	program, err := elf.Open(file)
	if err != nil {
		return fmt.Errorf("read a program for Linux: %w", err)
	}
	if want, known := map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64}[architecture]; known && program.Machine != want {
		err = fmt.Errorf("it is not for %s, which the node has", architecture)
	}
	return errors.Join(err, program.Close())
}
