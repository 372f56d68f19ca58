package cluster_test

import (
	"fmt"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/cleave-cri/cleave/internal/assessment/episode"
)

const (
	// rounds is how often a repeated shortage comes.
	rounds = 3
	// probeFailsFor is long enough for the kubelet to use up a pod's 25 events, at one a second.
	probeFailsFor = 40 * time.Second
	// A writer that is cued waits until the file cueFile is in its container.
	cueFile = "/go"
)

// incident makes an incident of a fill.
func (f drawnFill) incident(name string) incident {
	c := incident{name: name, about: f.String(), rule: episode.NodeSpace, repeats: f.repeats, prepare: f.holdOldData, play: f.play}
	if f.inodes {
		c.rule = episode.NodeInodes
	}
	return c
}

// holdOldData starts the idle bystander that has much, before cleave does.
func (f drawnFill) holdOldData(n *incidentNode) {
	switch f.old {
	case oldAboveRequest:
		n.startArchive(n.holds(f, 150+n.random.Int64N(300)))
	case oldWithinRequest:
		mib := n.aboveThreshold(false)>>20 - 250 - n.random.Int64N(100) // the chart's image comes on top
		n.startArchive(n.holds(drawnFill{}, mib), withRequest(fmt.Sprint(mib+20, "Mi")))
	}
}

// holds is a script that writes some mebibytes, or ten times as many files.
func (*incidentNode) holds(f drawnFill, mib int64) string {
	if f.inodes {
		return fmt.Sprintf("mkdir /old; cd /old; seq %d | xargs touch", 10*mib)
	}
	return fmt.Sprintf("fallocate -l %dM /old", mib)
}

func (f drawnFill) play(n *incidentNode) {
	if f.old == recentAboveRequest {
		n.startArchive(n.holds(f, 150+n.random.Int64N(300)))
		<-time.After(time.Minute)
	}
	total := n.aboveThreshold(f.inodes) + (50+n.random.Int64N(40))<<20
	if f.inodes {
		total = n.aboveThreshold(true) + 300 + n.random.Int64N(600)
	}
	if f.cleansUp {
		n.cleanUp = `for d in /var/fill /var/lib/store /opt/local-path-provisioner/* /var/lib/kubelet/pods/*/volumes/*/scratch /var/lib/containerd/*overlayfs/snapshots/*/fs; do rm -rf $d/fill-*; done`
	}
	if f.into.isHost() {
		f.fillFromHost(n, total)
		return
	}
	second := total * int64(f.twin) / 10
	f.startWriter(n, "writer", total-second)
	if second > 0 {
		f.startWriter(n, "writer-two", second)
	}
}

// script writes an amount in ten steps.
func (f drawnFill) script(dir string, amount int64) string {
	step := fmt.Sprintf("fallocate -l %d %s/fill-$i", amount/10, dir)
	switch {
	case f.inodes:
		step = fmt.Sprintf("mkdir %[1]s/fill-$i; (cd %[1]s/fill-$i; seq %d | xargs touch)", dir, amount/10)
	case f.into == intoLogs: // it goes on, with lines that don't shrink much when the kubelet rotates them
		const mebibyte = `head -c 786432 /dev/urandom | base64 | tr -d '\n' | fold -w 4000 >/dev/shm/lines`
		return fmt.Sprintf("%s; i=0; while cat /dev/shm/lines; do i=$((i+1)); [ $i -lt %d ] || sleep 0.2; done", mebibyte, amount>>20)
	}
	return fmt.Sprintf("for i in $(seq 10); do sleep %d; %s; done", f.seconds/10, step)
}

func (f drawnFill) fillFromHost(n *incidentNode, amount int64) {
	n.sh("mkdir -p /var/fill")
	for round := 1; ; round++ {
		const rankings = "journalctl -u kubelet -n 2000 | grep -c 'pods ranked for eviction' || true"
		before := strings.TrimSpace(n.output(rankings))
		n.sh(f.script("/var/fill", amount))
		if f.into == intoSpike {
			n.sh("until [ $(" + rankings + ") -gt " + before + " ]; do sleep 0.3; done; rm -r /var/fill/*")
		}
		if !f.repeats || round == rounds {
			return
		}
		<-time.After(30 * time.Second) // for the node to report the pressure, and to end it
		n.awaitMeasured()
		<-time.After(episode.Pause / 2)
	}
}

func (f drawnFill) startWriter(n *incidentNode, name string, amount int64) {
	var changes []func(*corev1.PodSpec)
	dir := ""
	switch f.into {
	case intoEmptyDir:
		dir, changes = "/scratch", append(changes, withEmptyDir(""))
	case intoHostPath:
		hostPath := &corev1.HostPathVolumeSource{Path: "/var/lib/store", Type: new(corev1.HostPathDirectoryOrCreate)}
		dir, changes = "/store", append(changes, withVolume("store", corev1.VolumeSource{HostPath: hostPath}))
	case intoClaim:
		dir, changes = "/data", append(changes, n.withLocalClaim())
	}
	if f.important {
		changes = append(changes, withPriority)
	}
	is := truth{rule: n.rule, role: episode.Cause}
	if f.twin == 0 {
		is.grew = map[target]string{intoLayer: "writable layer", intoEmptyDir: "emptyDir", intoLogs: "logs", intoHostPath: "hostPath", intoClaim: "claim"}[f.into]
	}
	script := f.script(dir, amount)
	switch {
	case f.repeats:
		n.repeat(name, script, is, changes...)
	case f.probed:
		n.startProbed(name, script, is, changes...)
	default:
		n.start(n.Name, name, script, is, changes...)
	}
}

// repeat has a CronJob run a script each minute, until enough of its pods have been evicted.
func (n *incidentNode) repeat(name, script string, is truth, changes ...func(*corev1.PodSpec)) {
	template := n.template(n.Name, name, script, is, changes...)
	must(n.t, create(n.t.Context(), n.b.Client.BatchV1().CronJobs(n.Name), &batchv1.CronJob{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: batchv1.CronJobSpec{
			Schedule: "* * * * *", ConcurrencyPolicy: batchv1.ForbidConcurrent, FailedJobsHistoryLimit: n.failedJobsKept,
			JobTemplate: batchv1.JobTemplateSpec{Spec: batchv1.JobSpec{BackoffLimit: new(int32(0)), Template: template}},
		},
	}))
	for round := 1; round <= rounds; round++ {
		n.await(fmt.Sprint(name, " has run ", round, " times"), func() error {
			started := 0
			for _, p := range n.b.history.podsOf(n.Name, name) {
				if p.started {
					started++
				}
			}
			if started < round {
				return fmt.Errorf("%d times", started)
			}
			return nil
		})
	}
	n.suite.kubectl(n.t, "patch cronjob -n "+n.Name+" "+name+` -p '{"spec":{"suspend":true}}'`)
	<-time.After(20 * time.Second)
}

// startProbed has a StatefulSet's first pod run a script, once the kubelet drops the events of that pod.
func (n *incidentNode) startProbed(name, script string, is truth, changes ...func(*corev1.PodSpec)) {
	template := n.template(n.Name, name, "until [ -e "+cueFile+" ]; do sleep 1; done; "+script, is, changes...)
	template.Spec.RestartPolicy = corev1.RestartPolicyAlways
	template.Spec.Containers[0].ReadinessProbe = &corev1.Probe{
		ProbeHandler: corev1.ProbeHandler{TCPSocket: &corev1.TCPSocketAction{Port: intstr.FromInt32(9)}}, PeriodSeconds: 1,
	}
	must(n.t, create(n.t.Context(), n.b.Client.AppsV1().StatefulSets(n.Name), &appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       appsv1.StatefulSetSpec{Selector: &metav1.LabelSelector{MatchLabels: template.Labels}, Template: template},
	}))
	n.awaitPod(name+"-0", "runs", pod.runs)
	<-time.After(probeFailsFor)
	n.sh("crictl exec $(crictl ps -q --label io.kubernetes.pod.name=" + name + "-0) touch " + cueFile)
}

// startDeployment starts a workload whose pod comes back after an eviction.
func (n *incidentNode) startDeployment(namespace, name, script string, is truth, changes ...func(*corev1.PodSpec)) {
	template := n.template(namespace, name, script, is, changes...)
	template.Spec.RestartPolicy = corev1.RestartPolicyAlways
	must(n.t, create(n.t.Context(), n.b.Client.AppsV1().Deployments(namespace), &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       appsv1.DeploymentSpec{Selector: &metav1.LabelSelector{MatchLabels: template.Labels}, Template: template},
	}))
}

// aboveThreshold is how many bytes or inodes the disk has above the kubelet's default thresholds.
func (n *incidentNode) aboveThreshold(inodes bool) int64 {
	s := n.statfs()
	if inodes {
		return int64(s.Ffree) - int64(s.Files)/20
	}
	return (int64(s.Bavail) - int64(s.Blocks)*thresholdPercent/100) * s.Bsize
}

func withRequest(quantity string) func(*corev1.PodSpec) {
	return func(s *corev1.PodSpec) { s.Containers[0].Resources.Requests = ephemeral(quantity) }
}
