package cluster_test

import (
	"context"
	_ "embed"
	"fmt"
	"os"
	"path"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/cleave-cri/cleave/integration/cluster/random"
)

// lastingData is the folder of a node where hostPaths and services write.
const lastingData = "/srv/data"

//go:embed testdata/scripts/random.sh
var randomScript string

// script is that of a workload, for a shell that sees the marks and its data in these folders.
func (p *randomPlay) script(w random.Workload, marks, data string) string {
	steps, work := max(w.Write.Seconds, 1), 86400
	if w.Kind == random.Job {
		work = w.WorkSeconds
	}
	return fmt.Sprintf("NAME=%s MARKS=%s DATA=%s PLACE=%s HOME_NODE=%s IGNORES_TERM=%t WORK=%d\n", w.Name, marks, data, w.Place, p.node.Name, w.IgnoresTerm, work) +
		fmt.Sprintf("OLD_BYTES=%d AT=%d STEPS=%d STEP_BYTES=%d HOLD=%d ONCE=%t\n", w.OldMiB<<20, w.Write.At, steps, w.Write.MiB<<20/steps, w.Write.HoldSeconds, w.Write.Once) +
		randomScript
}

func (p *randomPlay) createWorkload(ctx context.Context, w random.Workload) error {
	marks, data := marksPath, "/data"
	if w.Kind == random.Service {
		marks, data = path.Join(marksPath, p.name), path.Join(lastingData, w.Name)
	}
	if err := os.WriteFile(p.mark(w.Name+".sh"), []byte(p.script(w, marks, data)), 0o644); err != nil {
		return err
	}
	if w.Kind == random.Service {
		_, err := p.node.Run(ctx, "systemd-run", "--collect", "--unit="+w.Name, "--slice=system-scenario", "--property=LogNamespace=scenario", "bash", path.Join(marks, w.Name+".sh"))
		return err
	}
	pod, apps, replicas := p.podOf(w), p.Client.AppsV1(), new(int32(w.Replicas))
	ns, meta, selector := p.writers(), metav1.ObjectMeta{Name: w.Name}, &metav1.LabelSelector{MatchLabels: pod.Labels}
	if w.Budget != "" {
		spec := policyv1.PodDisruptionBudgetSpec{MaxUnavailable: new(intstr.Parse(w.Budget)), Selector: selector}
		if err := create(ctx, p.Client.PolicyV1().PodDisruptionBudgets(ns), &policyv1.PodDisruptionBudget{ObjectMeta: meta, Spec: spec}); err != nil {
			return err
		}
	}
	switch w.Kind {
	case random.Job:
		spec := batchv1.JobSpec{Parallelism: replicas, Completions: new(int32(w.Shards)), BackoffLimit: new(int32(w.BackoffLimit)), Template: pod}
		return create(ctx, p.Client.BatchV1().Jobs(ns), &batchv1.Job{ObjectMeta: meta, Spec: spec})
	case random.DaemonSet:
		return create(ctx, apps.DaemonSets(ns), &appsv1.DaemonSet{ObjectMeta: meta, Spec: appsv1.DaemonSetSpec{Selector: selector, Template: pod}})
	case random.StatefulSet:
		spec := appsv1.StatefulSetSpec{Replicas: replicas, PodManagementPolicy: appsv1.ParallelPodManagement, Selector: selector, Template: pod}
		return create(ctx, apps.StatefulSets(ns), &appsv1.StatefulSet{ObjectMeta: meta, Spec: spec})
	}
	return create(ctx, apps.Deployments(ns), &appsv1.Deployment{ObjectMeta: meta, Spec: appsv1.DeploymentSpec{Replicas: replicas, Selector: selector, Template: pod}})
}

// rollOut gives a workload its own image.
func (p *randomPlay) rollOut(ctx context.Context, w random.Workload) error {
	patch := fmt.Appendf(nil, `[{"op": "replace", "path": "/spec/template/spec/containers/0/image", "value": %q}]`, ownImage(w))
	return p.Client.AppsV1().RESTClient().Patch(types.JSONPatchType).
		Namespace(p.writers()).Resource(strings.ToLower(string(w.Kind)) + "s").Name(w.Name).Body(patch).Do(ctx).Error()
}

func (p *randomPlay) podOf(w random.Workload) corev1.PodTemplateSpec {
	pod := p.template(w.Name, ". "+path.Join(marksPath, w.Name+".sh"), w.Kind == random.Job)
	pod.Spec.PriorityClassName = w.Priority
	if w.Kind != random.DaemonSet && !w.Pinned {
		p.unpin(&pod.Spec)
	}
	c := &pod.Spec.Containers[0]
	c.Env = append(c.Env, corev1.EnvVar{Name: "NODE", ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "spec.nodeName"}}})
	if w.ImageMiB > 0 && w.RollsOut == 0 {
		c.Image = ownImage(w)
	}
	if w.RequestMiB > 0 {
		c.Resources.Requests = corev1.ResourceList{corev1.ResourceEphemeralStorage: *resource.NewQuantity(int64(w.RequestMiB)<<20, resource.BinarySI)}
	}
	data := corev1.Volume{Name: "data"}
	switch w.Place {
	case random.EmptyDir:
		data.EmptyDir = &corev1.EmptyDirVolumeSource{}
	case random.HostPath:
		data.HostPath = &corev1.HostPathVolumeSource{Path: path.Join(lastingData, w.Name), Type: new(corev1.HostPathDirectoryOrCreate)}
	default:
		return pod
	}
	pod.Spec.Volumes = append(pod.Spec.Volumes, data)
	c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: data.Name, MountPath: "/data"})
	return pod
}

// unpin lets a pod run on the spare node, but only while the scheduler can't put it on the play's.
func (p *randomPlay) unpin(pod *corev1.PodSpec) {
	oneOf := func(nodes ...string) corev1.NodeSelectorTerm {
		return corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: nodes}}}
	}
	pod.NodeSelector, pod.Affinity = nil, &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{
		RequiredDuringSchedulingIgnoredDuringExecution:  &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{oneOf(p.node.Name, p.spare)}},
		PreferredDuringSchedulingIgnoredDuringExecution: []corev1.PreferredSchedulingTerm{{Weight: 100, Preference: oneOf(p.node.Name)}},
	}}
	// It replaces the default constraints, which could outweigh the preference.
	pod.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{{
		MaxSkew: 1, TopologyKey: corev1.LabelOSStable, WhenUnsatisfiable: corev1.ScheduleAnyway, LabelSelector: &metav1.LabelSelector{},
	}}
}
