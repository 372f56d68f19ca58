package chartpod_test

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/chartpod"
)

// TestValuesFiles: with the defaults and with each example the chart passes Helm's lint, and has a configuration that
// cleave accepts. `make test-fleet` has an API server check the objects.
func TestValuesFiles(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../../deploy/examples/values*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("the examples are %q: %v", files, err)
	}
	for _, file := range append(files, "../../deploy/values.yaml") {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			values, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if err := chartpod.Lint(t.Context(), string(values)); err != nil {
				t.Error(err)
			}
			objects, err := chartpod.Render(t.Context(), "cleave", string(values), "--show-only=templates/daemonset.yaml")
			if err != nil {
				t.Fatal(err)
			}
			var first corev1.ConfigMap
			if err := yaml.NewYAMLToJSONDecoder(bytes.NewReader(objects)).Decode(&first); err != nil || first.Data["config.yaml"] == "" {
				t.Fatalf("no configuration (%v) in:\n%s", err, objects)
			}
			if _, err := config.Parse(file, []byte(first.Data["config.yaml"])); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestWrongValuesAreRefused(t *testing.T) {
	t.Parallel()
	for flag, says := range map[string]string{
		"--set-string=image.repository=": "set image.repository", "--set=mode=CRI": "mode", "--set=reclaimm=true": "reclaimm",
		"--set=evict=true": "evict needs reclaim", "--set=rollout.leases=0": "leases", "--set=roots.images=a": "roots",
		"--set=limits.writableLayer=1Gi": "limits need", "--set=redirect=true,mode=crio": "choose one",
	} {
		if _, err := chartpod.Render(t.Context(), "cleave", "", flag); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: want a refusal with %q, got %v", flag, says, err)
		}
	}
}

func TestPodRefusesWhatNeedsTheProxy(t *testing.T) {
	t.Parallel()
	for _, values := range []string{"roots: {images: /a}", "redirect: true", "mode: crio", "limits: {fromPods: true}", "config: {snapshotter: {imageRoot: /a}}", "uninstall: true"} {
		if _, err := chartpod.Pod(t.Context(), "cleave", values); err == nil || !strings.Contains(err.Error(), "the proxy") {
			t.Errorf("%s: %v", values, err)
		}
	}
}

// TestPodIsNotTheDefault: null removes the key, which the values of older releases lack.
func TestPodIsNotTheDefault(t *testing.T) {
	t.Parallel()
	for _, values := range []string{"", "proxy: null"} {
		if objects, err := chartpod.Render(t.Context(), "cleave", values); err != nil || strings.Contains(string(objects), "hostPID") {
			t.Errorf("%q: %v\n%s", values, err, objects)
		}
	}
}

// TestPodWritesOnlyToReclaim: the node's files are read-only unless the configuration lets cleave delete some.
func TestPodWritesOnlyToReclaim(t *testing.T) {
	t.Parallel()
	for values, writes := range map[string]bool{
		"":                                   false,
		"reclaim: true":                      true,
		"{reclaim: true, mode: observe}":     false,
		"config: {reclaim: {enabled: true}}": true,
	} {
		pod, err := chartpod.Pod(t.Context(), "cleave", values)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := config.Parse("config.yaml", []byte(pod.Annotations["config.yaml"])); err != nil {
			t.Errorf("%q: %v", values, err)
		}
		c := pod.Spec.Containers[0]
		writable := slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == "host" && !m.ReadOnly })
		if added := c.SecurityContext.Capabilities.Add; writable != writes || slices.Contains(added, "DAC_OVERRIDE") != writes {
			t.Errorf("%q: the node is writable: %t, with %v; want %t", values, writable, added, writes)
		}
	}
}

// TestPodMemoryLimit: the limit is small, since the inode cache of the daemon's walks fills it. It is never requested.
func TestPodMemoryLimit(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]string{
		"":                                 "384Mi",
		"daemonMemoryLimit: null":          "384Mi",
		"config: {memory: {limit: 512Mi}}": "1Gi",
		"{daemonMemoryLimit: 2Gi, config: {memory: {limit: 1Gi}}}": "2Gi",
	} {
		pod, err := chartpod.Pod(t.Context(), "cleave", values)
		if err != nil {
			t.Fatal(err)
		}
		if r := pod.Spec.Containers[0].Resources; r.Limits.Memory().String() != want || r.Requests.Memory().String() != "32Mi" {
			t.Errorf("%q: the limit is %s and the request %s, want %s and 32Mi", values, r.Limits.Memory(), r.Requests.Memory(), want)
		}
	}
}
