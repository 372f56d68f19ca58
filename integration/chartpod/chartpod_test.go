package chartpod_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/chartpod"
	"github.com/cleave-cri/cleave/internal/lib/kernelcache"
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
		"--set=disks.images=a": "disks", "--set=disks.images=/a,roots.images=/b": "takes the place of roots",
		"--set=disks.images=/a,disks.containers=/a,limits.fromPods=true": "limits need",
		"--set=limits.writableLayer=1Gi":                                 "limits need", "--set=redirect=true,mode=crio": "choose one",
		"--set=config.reclaim.enabld=true": "enabld", "--set=config.mesure.period=5s": "mesure", "--set=config.measure.period=5": "period",
		"--set=config.log.level=verbose": "level", "--set=config.memory.limit=1GB": "limit", "--set=config.measure.maxCorePercent=0": "maxCorePercent",
		"--set=config.reclaim.hostFiles[0].minage=1h": "minage", "--set=daemonMemoryLimit=1GB": "daemonMemoryLimit",
		"--set=resources.limits.memory=1GB": "1GB is no amount", "--set=resources.requests.memory=512mb": "512mb is no amount",
		"--set=priorityClassName=system-node-critcal": "no PriorityClass",
	} {
		if _, err := chartpod.Render(t.Context(), "cleave", "", flag); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: want a refusal with %q, got %v", flag, says, err)
		}
	}
}

func TestEachKeyOfTheConfigurationIsAccepted(t *testing.T) {
	t.Parallel()
	example := regexp.MustCompile(`(?m)^mode:.*$`).ReplaceAllString(string(config.Example()), "")
	rendered(t, "config:\n  "+strings.ReplaceAll(example, "\n", "\n  "))
}

func TestPodRefusesWhatNeedsTheProxy(t *testing.T) {
	t.Parallel()
	for _, values := range []string{"disks: {images: /a}", "roots: {images: /a}", "redirect: true", "mode: crio", "limits: {fromPods: true}", "config: {snapshotter: {imageRoot: /a}}", "uninstall: true"} {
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

// rendered has the chart's objects by their kinds, and the pod of its DaemonSet.
func rendered(t *testing.T, values string, flags ...string) (map[string]map[string]any, corev1.PodSpec) {
	t.Helper()
	text, err := chartpod.Render(t.Context(), "disks", values, flags...)
	if err != nil {
		t.Fatal(err)
	}
	objects, set := map[string]map[string]any{}, appsv1.DaemonSet{}
	for decoder := yaml.NewYAMLToJSONDecoder(bytes.NewReader(text)); ; {
		var o map[string]any
		if err := decoder.Decode(&o); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		objects[fmt.Sprint(o["kind"])] = o
	}
	if err := runtime.DefaultUnstructuredConverter.FromUnstructuredWithValidation(objects["DaemonSet"], &set, true); err != nil {
		t.Fatal(err)
	}
	return objects, set.Spec.Template.Spec
}

// memory lists that of each container, and fails unless all of it is requested.
func memory(t *testing.T, pod corev1.PodSpec) string {
	t.Helper()
	var all []string
	for _, c := range pod.Containers {
		if r := c.Resources; !r.Requests.Memory().Equal(*r.Limits.Memory()) || r.Requests.StorageEphemeral().IsZero() || !r.Limits.StorageEphemeral().IsZero() {
			t.Errorf("%s has %v", c.Name, r)
		}
		all = append(all, c.Resources.Limits.Memory().String())
	}
	return strings.Join(all, " ")
}

func TestContainersRequestWhatTheyMayUse(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]string{
		"":                                     fmt.Sprintf("%dMi 64Mi", (config.Default().Memory.LimitBytes+kernelcache.Bytes)>>20),
		"proxy: true":                          "128Mi 64Mi",
		"daemonMemoryLimit: null":              "192Mi 64Mi",
		"daemonMemoryLimit: 1Gi":               "1Gi 64Mi",
		"daemonMemoryLimit: 128Mi":             "192Mi 64Mi",
		"resources: null":                      "192Mi 64Mi",
		"config: {memory: null}":               "192Mi 64Mi",
		"config: {memory: {limit: 512Mi}}":     "576Mi 64Mi",
		"config: {memory: {limit: 1.5Gi}}":     "1600Mi 64Mi",
		"config: {memory: {limit: 200M}}":      "255Mi 64Mi",
		"config: {memory: {limit: 268435456}}": "320Mi 64Mi",
		"config: {memory: {limit: 0}}":         "1Gi 64Mi",
		"{daemonMemoryLimit: 2Gi, config: {memory: {limit: 1Gi}}}":               "2Gi 64Mi",
		"{daemonMemoryLimit: 128Mi, config: {memory: {limit: 64Mi}}}":            "128Mi 64Mi",
		"{daemonMemoryLimit: 128Mi, config: {memory: {limit: 0}}}":               "128Mi 64Mi",
		"resources: {requests: {memory: 256Mi}}":                                 "256Mi 256Mi",
		"resources: {limits: {memory: 96Mi, ephemeral-storage: 1Mi, cpu: 100m}}": "192Mi 96Mi",
	} {
		if _, pod := rendered(t, values, fmt.Sprint("--set=proxy=", values == "proxy: true")); memory(t, pod) != want {
			t.Errorf("%q: the containers have %s, want %s", values, memory(t, pod), want)
		}
	}
}

// reusedValues returns the values of an upgrade with --reuse-values: the defaults of a release's chart apply, and the keys
// that it lacks are missing.
func reusedValues(t *testing.T, file string) string {
	t.Helper()
	old, errOld := os.ReadFile(file)
	now, errNow := os.ReadFile("../../deploy/values.yaml")
	var had, has map[string]any
	if err := errors.Join(errOld, errNow, yaml.Unmarshal(old, &had), yaml.Unmarshal(now, &has)); err != nil {
		t.Fatal(err)
	}
	for key := range has {
		if _, ok := had[key]; !ok {
			old = fmt.Appendf(old, "%s: null\n", key)
		}
	}
	return string(old)
}

func TestValuesOfEachRelease(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("testdata/values-*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("the values of releases are %q: %v", files, err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			for _, form := range []string{"--set=proxy=true", "--set=proxy=false"} {
				if _, pod := rendered(t, reusedValues(t, file), form); len(pod.Containers) == 0 {
					t.Errorf("with %s the chart has no pod", form)
				}
			}
		})
	}
}

// The chart of release adbd1ce5 has no PodMonitor, no priority class and other memory limits.
func TestValuesOfARelease(t *testing.T) {
	t.Parallel()
	old := reusedValues(t, "testdata/values-adbd1ce5.yaml")
	for set, monitor := range map[string]string{"podMonitor: null": "ServiceMonitor", "podMonitor: {enabled: true, interval: null, labels: null}": "PodMonitor"} {
		objects, pod := rendered(t, strings.Replace(old, "podMonitor: null", set, 1), "--set=proxy=false,serviceMonitor.enabled=true")
		if got := memory(t, pod); got != "192Mi 128Mi" || pod.PriorityClassName != "cleave-disks" || objects["PriorityClass"] == nil {
			t.Errorf("%s: the pod has %s and the class %s", set, got, pod.PriorityClassName)
		}
		if objects["ServiceMonitor"] != nil && objects["PodMonitor"] != nil || !strings.Contains(fmt.Sprint(objects[monitor]), "honorLabels:true interval:30s port:metrics") {
			t.Errorf("%s: want only a %s, got %v and %v", set, monitor, objects["ServiceMonitor"], objects["PodMonitor"])
		}
	}
}

func TestPreemptionIsAChoice(t *testing.T) {
	t.Parallel()
	objects, pod := rendered(t, "")
	if class := objects["PriorityClass"]; class["preemptionPolicy"] != "Never" || !strings.Contains(fmt.Sprint(class["metadata"]), " name:"+pod.PriorityClassName) {
		t.Errorf("the pod has the class %s, and the chart %v", pod.PriorityClassName, class)
	}
	if objects, pod = rendered(t, "priorityClassName: system-node-critical"); objects["PriorityClass"] != nil || pod.PriorityClassName != "system-node-critical" {
		t.Errorf("the pod has the class %s, and the chart %v", pod.PriorityClassName, objects["PriorityClass"])
	}
}

func TestAffinityOfTheValuesIsKept(t *testing.T) {
	t.Parallel()
	_, pod := rendered(t, `affinity:
  podAntiAffinity: {}
  nodeAffinity:
    preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {}}]
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{matchExpressions: [{key: pool, operator: Exists}]}, {matchFields: [{key: metadata.name, operator: In, values: [a]}]}, {}]
`)
	var got []string
	for _, term := range pod.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
		got = append(got, fmt.Sprint(slices.Concat(term.MatchFields, term.MatchExpressions)))
	}
	const notVirtual = " {eks.amazonaws.com/compute-type NotIn [fargate]} {type NotIn [virtual-kubelet]}]"
	if diff := cmp.Diff([]string{"[{pool Exists []}" + notVirtual, "[{metadata.name In [a]}" + notVirtual, "[]"}, got); diff != "" {
		t.Error(diff)
	}
	if pod.Affinity.PodAntiAffinity == nil || len(pod.Affinity.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution) != 1 {
		t.Errorf("a part is lost: %v", pod.Affinity)
	}
}

func TestVersionsOfKubernetes(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ version, values, refusal string }{
		{"1.29.9", "proxy: false", "1.30"},
		{"1.30.0-eks-a737599", "proxy: false", ""},
		{"1.33.5", "", "set proxy=false"},
		{"1.34.0-gke.1", "", ""},
	} {
		_, err := chartpod.Render(t.Context(), "cleave", tc.values, "--kube-version="+tc.version)
		if (err == nil) != (tc.refusal == "") || !strings.Contains(fmt.Sprint(err), tc.refusal) {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}

// Tools that apply the rendered chart would run a hook at each sync, or fail to change it.
func TestTemplateHasNoHook(t *testing.T) {
	t.Parallel()
	if objects, _ := rendered(t, "config: {log: {level: debug}}"); objects["Job"] != nil {
		t.Error(objects["Job"])
	}
}
