package cluster_test

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/cleave-cri/cleave/lab/kubeadm"
)

const (
	// workloadLabel has the name of a pod's workload.
	workloadLabel = "workload"
	// writerFolder is where writers write, in their container's layer.
	writerFolder = "/srv/renders"
	// idle is the script of a pod that runs until it is told to end.
	idle = "trap exit TERM; sleep 86400 & wait"
)

// writerScript is what the pods of a writer run. Each adds its UID to NAME.started. Those that are
// to fill the disk do so once there is NAME.go, until they are ended; a later one makes NAME.done.
func writerScript(c testCase, name string) string {
	fills, onTerm, afterwards := 0, "", idle
	for _, w := range c.writers {
		if w == name {
			fills++
		}
	}
	if c.exitsZero {
		onTerm = "exit 0"
	}
	if c.ends() {
		afterwards = "true"
	}
	return fmt.Sprintf(`trap '%[2]s' TERM
echo $POD >>%[1]s.started
if [ $(wc -l <%[1]s.started) -le %[3]d ]; then
	mkdir -p %[4]s
	step=0
	while :; do
		if [ -e %[1]s.go -a $step -lt %[5]d ]; then
			step=$((step + 1))
			fallocate -l %[6]d %[4]s/$step
		fi
		sleep 1 & wait
	done
fi
touch %[1]s.done
%[7]s`, path.Join(marksPath, name), onTerm, fills, writerFolder, mostSteps, stepBytes, afterwards)
}

// template is a pod that runs a script on the play's node. The scheduler places it.
func (p *play) template(name, script string, never bool) corev1.PodTemplateSpec {
	policy := corev1.RestartPolicyAlways
	if never {
		policy = corev1.RestartPolicyNever
	}
	return corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{workloadLabel: name}},
		Spec: corev1.PodSpec{
			NodeSelector: map[string]string{corev1.LabelHostname: p.node.Name}, RestartPolicy: policy,
			// A network and a token take more of the host's time than all else of a pod.
			HostNetwork: true, AutomountServiceAccountToken: new(false),
			Containers: []corev1.Container{{
				Name: "main", Image: kubeadm.Busybox, Command: []string{"sh", "-c", script},
				Env:          []corev1.EnvVar{{Name: "POD", ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.uid"}}}},
				VolumeMounts: []corev1.VolumeMount{{Name: "marks", MountPath: marksPath}},
			}},
			Volumes: []corev1.Volume{{Name: "marks", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path.Join(marksPath, p.name)}}}},
		},
	}
}

// allowedNodes are the play's node and those of allow. The former needs no new label: a kubelet that has just
// started may learn of one later than of the pod, and would reject that.
func (p *play) allowedNodes() *corev1.Affinity {
	labelled := func(key, value string) corev1.NodeSelectorTerm {
		return corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{{Key: key, Operator: corev1.NodeSelectorOpIn, Values: []string{value}}}}
	}
	terms := []corev1.NodeSelectorTerm{labelled(corev1.LabelHostname, p.node.Name), labelled(p.name, "yes")}
	return &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{NodeSelectorTerms: terms}}}
}

// createWriter creates a writer of the case's kind.
func (p *play) createWriter(ctx context.Context, name string) error {
	c, ns := p.testCase, p.writers()
	pod := p.template(name, writerScript(c, name), c.never)
	pod.Spec.NodeSelector, pod.Spec.Affinity = nil, p.allowedNodes()
	if c.onFailure {
		pod.Spec.RestartPolicy = corev1.RestartPolicyOnFailure
	}
	meta, selector := metav1.ObjectMeta{Name: name}, &metav1.LabelSelector{MatchLabels: pod.Labels}
	job := batchv1.JobSpec{BackoffLimit: new(int32(1)), Template: pod}
	if c.failurePolicy {
		job.PodFailurePolicy = &batchv1.PodFailurePolicy{Rules: []batchv1.PodFailurePolicyRule{{
			Action:          batchv1.PodFailurePolicyActionIgnore,
			OnPodConditions: []batchv1.PodFailurePolicyOnPodConditionsPattern{{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue}},
		}}}
	}
	switch c.kind {
	case "Deployment":
		return p.createDeployment(ctx, ns, pod)
	case "Job":
		return create(ctx, p.Client.BatchV1().Jobs(ns), &batchv1.Job{ObjectMeta: meta, Spec: job})
	case "CronJob":
		return p.createCronJob(ctx, name, job)
	case "StatefulSet":
		return p.createStatefulSet(ctx, pod)
	case "DaemonSet":
		return create(ctx, p.Client.AppsV1().DaemonSets(ns), &appsv1.DaemonSet{ObjectMeta: meta, Spec: appsv1.DaemonSetSpec{Selector: selector, Template: pod}})
	case "Step":
		return p.createStep(ctx, name, pod)
	}
	return p.createPod(ctx, ns, name, pod)
}

type creator[T any] interface {
	Create(ctx context.Context, object T, o metav1.CreateOptions) (T, error)
}

func create[T metav1.Object](ctx context.Context, client creator[T], object T) error {
	if _, err := client.Create(ctx, object, metav1.CreateOptions{}); err != nil {
		return fmt.Errorf("create %T %s: %w", object, object.GetName(), err)
	}
	return nil
}

func (p *play) createPod(ctx context.Context, namespace, name string, pod corev1.PodTemplateSpec) error {
	pod.Name = name
	return create(ctx, p.Client.CoreV1().Pods(namespace), &corev1.Pod{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec})
}

func (p *play) createDeployment(ctx context.Context, namespace string, pod corev1.PodTemplateSpec) error {
	return create(ctx, p.Client.AppsV1().Deployments(namespace), &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: pod.Labels[workloadLabel]},
		Spec:       appsv1.DeploymentSpec{Selector: &metav1.LabelSelector{MatchLabels: pod.Labels}, Template: pod},
	})
}

// createStatefulSet creates a writer with a budget that allows no disruption.
func (p *play) createStatefulSet(ctx context.Context, pod corev1.PodTemplateSpec) error {
	ns, meta, selector := p.writers(), metav1.ObjectMeta{Name: pod.Labels[workloadLabel]}, &metav1.LabelSelector{MatchLabels: pod.Labels}
	budget := policyv1.PodDisruptionBudgetSpec{MinAvailable: new(intstr.FromInt32(1)), Selector: selector}
	if err := create(ctx, p.Client.PolicyV1().PodDisruptionBudgets(ns), &policyv1.PodDisruptionBudget{ObjectMeta: meta, Spec: budget}); err != nil {
		return err
	}
	return create(ctx, p.Client.AppsV1().StatefulSets(ns), &appsv1.StatefulSet{ObjectMeta: meta, Spec: appsv1.StatefulSetSpec{Selector: selector, Template: pod}})
}

// createBystanderJob creates a Job that fails with its first pod.
func (p *play) createBystanderJob(ctx context.Context, name, script string) error {
	p.bystanderJobs = append(p.bystanderJobs, name)
	return create(ctx, p.Client.BatchV1().Jobs(p.bystanders()), &batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       batchv1.JobSpec{BackoffLimit: new(int32(0)), Template: p.template(name, script, true)},
	})
}

// createCronJob creates one that has missed its daily run half a day ago, so that it starts it at
// once, and no other.
func (p *play) createCronJob(ctx context.Context, name string, job batchv1.JobSpec) error {
	cronJobs := p.Client.BatchV1().CronJobs(p.writers())
	now := time.Now().UTC()
	spec := batchv1.CronJobSpec{Schedule: fmt.Sprintf("0 %d * * *", (now.Hour()+12)%24), JobTemplate: batchv1.JobTemplateSpec{Spec: job}}
	if err := create(ctx, cronJobs, &batchv1.CronJob{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: spec}); err != nil {
		return err
	}
	patch := fmt.Appendf(nil, `{"status": {"lastScheduleTime": %q}}`, now.AddDate(0, 0, -1).Format(time.RFC3339))
	_, err := cronJobs.Patch(ctx, name, types.MergePatchType, patch, metav1.PatchOptions{}, "status")
	return err
}

// defineSteps adds the custom resource Step. Its controller is the play, which treats it as workflow
// engines treat theirs: a pod that has failed is tried once more, and one that is gone is the end.
func (b *testbed) defineSteps(ctx context.Context) error {
	_, err := b.post(ctx, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", `{
		"metadata": {"name": "steps.workflows.test"},
		"spec": {
			"group": "workflows.test", "scope": "Namespaced", "names": {"kind": "Step", "plural": "steps"},
			"versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}]
		}
	}`)
	return err
}

// createStep creates a Step and its first pod.
func (p *play) createStep(ctx context.Context, name string, pod corev1.PodTemplateSpec) error {
	step, err := p.post(ctx, "/apis/workflows.test/v1/namespaces/"+p.writers()+"/steps",
		fmt.Sprintf(`{"apiVersion": "workflows.test/v1", "kind": "Step", "metadata": {"name": %q}}`, name))
	if err != nil {
		return err
	}
	pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(&step, step.GroupVersionKind())}
	p.retryStep = func(ctx context.Context) error { return p.createPod(ctx, p.writers(), name+"-2", pod) }
	return p.createPod(ctx, p.writers(), name+"-1", pod)
}

// post creates an object that the client has no type for.
func (b *testbed) post(ctx context.Context, collection, object string) (made metav1.PartialObjectMetadata, err error) {
	answer, err := b.Client.Discovery().RESTClient().Post().AbsPath(collection).
		SetHeader("Content-Type", "application/json").SetHeader("Accept", "application/json").Body([]byte(object)).DoRaw(ctx)
	if err != nil {
		return made, fmt.Errorf("post to %s: %w: %s", collection, err, answer)
	}
	return made, json.Unmarshal(answer, &made)
}
