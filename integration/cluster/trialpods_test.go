package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// important and critical are priority classes.
const important, critical = "important", "system-node-critical"

// A volume is what a workload's /data is.
type volume int

const (
	layer volume = iota
	emptyDir
	hostPath
	localVolume
)

// A workload of a trial has one pod at a time.
type workload struct {
	name string
	// kind is that of its controller; empty for none. A StatefulSet has a budget that allows no disruption.
	kind string
	// script names a file of testdata/scripts, and vars are assignments for it.
	script, vars string
	data         volume
	// priority is a class, and request an amount of ephemeral storage; both may be empty.
	priority, request string
	// cause says that it causes a shortage.
	cause bool
}

// source is the workload's script, for a shell that sees the marks and its data in these folders.
func (w workload) source(marks, data string) (string, error) {
	text := fmt.Sprintf("NAME=%s MARKS=%s DATA=%s %s\n", w.name, marks, data, w.vars)
	for _, name := range []string{"prelude", w.script} {
		part, err := os.ReadFile("testdata/scripts/" + name + ".sh")
		if err != nil {
			return "", err
		}
		text += string(part)
	}
	return text, nil
}

// hostData is the folder of the play's hostPaths and local volumes.
func (p *trialPlay) hostData() string { return path.Join("/var/log", p.name) }

// startWorkloads returns when all have said that they are ready.
func (p *trialPlay) startWorkloads(ctx context.Context, all []workload) error {
	for _, w := range all {
		if err := os.Remove(p.mark(w.name + ".ready")); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		if err := p.createWorkload(ctx, w); err != nil {
			return err
		}
	}
	return p.await(ctx, "all pods are ready", func() bool {
		return !slices.ContainsFunc(all, func(w workload) bool {
			pods := p.history.podsOf(p.writers(), w.name)
			// The judge reports a workload that ends this early.
			if w.kind != "" && slices.ContainsFunc(pods, func(p pod) bool { return p.harm() != "" }) {
				return false
			}
			return w.kind != "CronJob" && !(p.marked(w.name+".ready") && slices.ContainsFunc(pods, pod.runs))
		})
	})
}

func (p *trialPlay) createWorkload(ctx context.Context, w workload) error {
	pod, err := p.podOf(ctx, w)
	if err != nil {
		return err
	}
	ns, meta, selector := p.writers(), metav1.ObjectMeta{Name: w.name}, &metav1.LabelSelector{MatchLabels: pod.Labels}
	job := batchv1.JobSpec{BackoffLimit: new(int32(0)), Template: pod}
	switch w.kind {
	case "Deployment":
		return p.createDeployment(ctx, ns, pod)
	case "Job":
		return create(ctx, p.Client.BatchV1().Jobs(ns), &batchv1.Job{ObjectMeta: meta, Spec: job})
	case "CronJob":
		return create(ctx, p.Client.BatchV1().CronJobs(ns), &batchv1.CronJob{ObjectMeta: meta, Spec: batchv1.CronJobSpec{
			Schedule: "@daily", Suspend: new(true), SuccessfulJobsHistoryLimit: new(int32(10)), JobTemplate: batchv1.JobTemplateSpec{Spec: job},
		}})
	case "DaemonSet":
		return create(ctx, p.Client.AppsV1().DaemonSets(ns), &appsv1.DaemonSet{ObjectMeta: meta, Spec: appsv1.DaemonSetSpec{Selector: selector, Template: pod}})
	case "StatefulSet":
		return p.createStatefulSet(ctx, pod)
	}
	return p.createPod(ctx, ns, fmt.Sprint(w.name, "-", p.stage.serial.Add(1)), pod)
}

func (p *trialPlay) podOf(ctx context.Context, w workload) (corev1.PodTemplateSpec, error) {
	script, err := w.source(marksPath, "/data")
	pod := p.template(w.name, script, w.kind == "Job" || w.kind == "CronJob")
	pod.Spec.PriorityClassName, pod.Spec.TerminationGracePeriodSeconds = w.priority, new(int64(2))
	c := &pod.Spec.Containers[0]
	c.Image, c.Resources.Requests = p.stage.image, corev1.ResourceList{}
	if !w.cause { // so that the kubelet's order for memory does not depend on the age of its figures
		c.Resources.Requests[corev1.ResourceMemory] = resource.MustParse("64Mi")
	}
	if w.request != "" {
		c.Resources.Requests[corev1.ResourceEphemeralStorage] = resource.MustParse(w.request)
	}
	data := corev1.Volume{Name: "data"}
	switch w.data {
	case layer:
		return pod, err
	case emptyDir:
		data.EmptyDir = &corev1.EmptyDirVolumeSource{}
	case hostPath:
		data.HostPath = &corev1.HostPathVolumeSource{Path: p.hostData()}
	case localVolume:
		data.PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: w.name}
		err = errors.Join(err, p.createClaim(ctx, w.name))
	}
	pod.Spec.Volumes = append(pod.Spec.Volumes, data)
	c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: data.Name, MountPath: "/data"})
	return pod, err
}

// createClaim creates one for a local volume in hostData.
func (p *trialPlay) createClaim(ctx context.Context, name string) error {
	size, modes := corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("5Gi")}, []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	return errors.Join(
		create(ctx, p.Client.CoreV1().PersistentVolumes(), &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: p.name}, Spec: corev1.PersistentVolumeSpec{
			Capacity: size, AccessModes: modes, PersistentVolumeSource: corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: p.hostData()}},
			NodeAffinity: &corev1.VolumeNodeAffinity{Required: p.allowedNodes().NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution},
		}}),
		create(ctx, p.Client.CoreV1().PersistentVolumeClaims(p.writers()), &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes: modes, VolumeName: p.name, Resources: corev1.VolumeResourceRequirements{Requests: size},
		}}),
	)
}
