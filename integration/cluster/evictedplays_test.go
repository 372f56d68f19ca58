package cluster_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/integration/cluster/random"
	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/lab/kubeadm"
)

// An incident makes the kubelet of a node of its own evict pods.
type incident struct {
	name, about string
	rule        episode.Rule
	// repeats says that evicted pods come back, to a node whose DiskPressure ends soon.
	repeats bool
	// failedJobsKept is the failedJobsHistoryLimit of its CronJob; nil for the default, which is 1.
	failedJobsKept *int32
	// prepare runs before cleave starts on the node, and may be nil.
	prepare, play func(*incidentNode)
}

// volumesMeasured is after how many seconds the kubelet has measured a volume, at the latest.
const volumesMeasured = 125

// incidents are the drawn fills, and one each for the guide, a CronJob, an image, limits and memory.
func incidents(seed uint64, fills int) (all []incident) {
	for i, f := range drawFills(seed, fills) {
		all = append(all, f.incident(fmt.Sprintf("fill%02d", i+1)))
	}
	return slices.Insert(all, min(len(all), 4),
		incident{name: "emptydir", rule: episode.NodeSpace, play: (*incidentNode).fillMeasuredEmptyDir},
		incident{
			name: "digest", rule: episode.NodeInodes, repeats: true, failedJobsKept: new(int32(rounds)),
			prepare: (*incidentNode).startWebWithFiles, play: (*incidentNode).useUpInodesEachMinute,
		},
		incident{name: "image", rule: episode.NodeSpace, play: (*incidentNode).pullLargeImage},
		incident{name: "limits", play: (*incidentNode).exceedLimits},
		incident{name: "memory", rule: episode.Memory, play: (*incidentNode).exhaustMemory},
	)
}

// fillMeasuredEmptyDir pauses before the threshold, so that the kubelet knows the size of the emptyDir.
func (n *incidentNode) fillMeasuredEmptyDir() {
	room := n.aboveThreshold(false)
	script := fmt.Sprintf("head -c 150000 /dev/zero >/state; fallocate -l %d /scratch/a; sleep %d; fallocate -l 200M /scratch/b", room-130<<20, volumesMeasured)
	n.start(n.Name, "executor-4", script, truth{rule: n.rule, role: episode.Cause, grew: "emptyDir"}, withEmptyDir(""))
}

func (n *incidentNode) startWebWithFiles() {
	n.startDeployment(n.Name, "site", "mkdir /s; cd /s; seq 100 | xargs touch", truth{rule: n.rule, role: episode.Bystander})
	n.awaitMeasured()
}

// useUpInodesEachMinute does that with a priority, so that the web pod goes first even if the kubelet has measured the emptyDir.
func (n *incidentNode) useUpInodesEachMinute() {
	script := drawnFill{inodes: true}.script("/scratch", n.aboveThreshold(true)+1300)
	n.repeat("digest", script, truth{rule: n.rule, role: episode.Cause, grew: "emptyDir"}, withEmptyDir(""), withPriority)
}

// pullLargeImage has a pod that writes nothing take the last of the free space.
func (n *incidentNode) pullLargeImage() {
	model := random.Workload{Name: "model", ImageMiB: 200}
	must(n.t, n.b.pushOwnImage(n.t.Context(), model))
	n.sh(fmt.Sprintf("fallocate -l %d /var/old", n.aboveThreshold(false)-140<<20))
	<-time.After(15 * time.Second)
	is := truth{rule: n.rule, role: episode.Cause, says: "If what grew is its image"}
	n.start(n.Name, model.Name, "true", is, func(s *corev1.PodSpec) { s.Containers[0].Image = ownImage(model) })
}

// checkDigest wants root to tell the CronJob from the web pods without a history, once the shortage has come back.
// A round proves nothing if the kubelet came while the Job still wrote, or if the Job's message is gone. So the incident keeps
// the Jobs of all its rounds.
func (s *evictedSuite) checkDigest(n *incidentNode) {
	var roles []episode.Role
	for _, v := range n.victims {
		for _, a := range s.ask(n, rootSoon, v.name).Evictions {
			roles = append(roles, a.Role)
		}
	}
	if !slices.Contains(roles, episode.Suspect) || !slices.Contains(roles, episode.Bystander) {
		n.t.Errorf("the roles are %s, want a suspect and a bystander", roles)
	}
}

func (n *incidentNode) exhaustMemory() {
	n.leaveMemory(500)
	n.start(n.Name, "heap", "sleep 15; fallocate -l 215M /a/heap; fallocate -l 215M /b/heap", truth{rule: n.rule}, withVolume("a", inMemory()), withVolume("b", inMemory()))
}

// incidentNode has the pods of an incident, in the namespace of its name and in that of a neighbour.
type incidentNode struct {
	diskNode
	incident
	suite  *evictedSuite
	random *rand.Rand
	// truths are by namespace/workload.
	truths map[string]truth
	// victims are the pods that were evicted.
	victims []victim
	// chartStayed says that the chart's pod has outlived the incident.
	chartStayed bool
	// cleanUp is a script that runs after the evictions.
	cleanUp string
}

// truth is how a pod was made to behave.
type truth struct {
	rule episode.Rule
	role episode.Role
	// says is a pattern for the answer while the pod is there.
	says string
	// grew is the word for the kind of data with which a cause has filled the disk; empty if any is right.
	grew string
}

// victim is a pod that was evicted.
type victim struct {
	truth
	// name is namespace/name.
	name, uid string
}

func (n *incidentNode) neighbour() string { return "beside-" + n.Name }

// template is that of a workload whose container runs a script, and then idles.
func (n *incidentNode) template(namespace, name, script string, is truth, changes ...func(*corev1.PodSpec)) corev1.PodTemplateSpec {
	spec := corev1.PodSpec{
		NodeSelector: map[string]string{corev1.LabelHostname: n.Name}, HostNetwork: true, AutomountServiceAccountToken: new(false),
		RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{scripted("main", script, "")},
	}
	for _, change := range changes {
		change(&spec)
	}
	n.truths[namespace+"/"+name] = is
	return corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{workloadLabel: name}}, Spec: spec}
}

// start creates a pod without a controller.
func (n *incidentNode) start(namespace, name, script string, is truth, changes ...func(*corev1.PodSpec)) {
	n.t.Helper()
	template := n.template(namespace, name, script, is, changes...)
	template.Name, template.Spec.NodeName = name, n.Name
	n.await("pod "+name+" is created", func() error { // its namespace may have no service account yet
		return create(n.t.Context(), n.b.Client.CoreV1().Pods(namespace), &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec})
	})
}

// startBystanders starts pods that write a little once, some with an emptyDir or a request.
func (n *incidentNode) startBystanders() {
	is, start := truth{rule: n.rule, role: episode.Bystander}, n.start
	if n.rule == episode.Memory {
		is.role = ""
	}
	if n.repeats {
		start = n.startDeployment
	}
	for i := range 2 + n.random.IntN(3) {
		script := fmt.Sprintf("fallocate -l %dM /cache; mkdir /s; (cd /s; seq %d | xargs touch)", 2+n.random.IntN(10), 1+n.random.IntN(250))
		var changes []func(*corev1.PodSpec)
		switch n.random.IntN(5) {
		case 0:
			script, changes = script+"; fallocate -l 1M /scratch/a", append(changes, withEmptyDir(""))
		case 1:
			changes = append(changes, withRequest("20Mi"))
		case 2:
			script += "; " + exitsZero
		}
		start(oneOf(n.random, n.Name, n.neighbour()), fmt.Sprint("web-", i+1), script, is, changes...)
	}
	n.awaitMeasured()
}

// startArchive starts the bystander that has much.
func (n *incidentNode) startArchive(script string, changes ...func(*corev1.PodSpec)) {
	n.start(n.Name, "archive", script, truth{rule: n.rule, role: episode.Bystander}, changes...)
	n.awaitMeasured()
}

// withLocalClaim mounts a claim whose volume is a folder on the node's disk, as local-path makes them.
func (n *incidentNode) withLocalClaim() func(*corev1.PodSpec) {
	size, modes := corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}, []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	must(n.t, create(n.t.Context(), n.b.Client.CoreV1().PersistentVolumes(), &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: n.Name},
		Spec: corev1.PersistentVolumeSpec{Capacity: size, AccessModes: modes, PersistentVolumeSource: corev1.PersistentVolumeSource{
			HostPath: &corev1.HostPathVolumeSource{Path: "/opt/local-path-provisioner/pvc-1_" + n.Name + "_data", Type: new(corev1.HostPathDirectoryOrCreate)},
		}},
	}))
	must(n.t, create(n.t.Context(), n.b.Client.CoreV1().PersistentVolumeClaims(n.Name), &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: "data"},
		Spec:       corev1.PersistentVolumeClaimSpec{AccessModes: modes, VolumeName: n.Name, Resources: corev1.VolumeResourceRequirements{Requests: size}},
	}))
	return withVolume("data", corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}})
}

// awaitMeasured waits until each workload has a pod that runs, and containerd has measured their layers.
func (n *incidentNode) awaitMeasured() {
	n.await("all workloads run", func() error {
		for workload := range n.truths {
			if namespace, name, _ := strings.Cut(workload, "/"); !slices.ContainsFunc(n.b.history.podsOf(namespace, name), pod.runs) {
				return fmt.Errorf("%s does not", workload)
			}
		}
		return nil
	})
	<-time.After(12 * time.Second)
}

// list has all pods that the incident has had.
func (n *incidentNode) list() []pod {
	return slices.Concat(n.b.history.podsIn(n.Name), n.b.history.podsIn(n.neighbour()))
}

func (n *incidentNode) statfs() (s syscall.Statfs_t) {
	must(n.t, syscall.Statfs(n.Path("/"), &s))
	return s
}

// exceedLimits has pods exceed each kind of limit, on a node with room.
func (n *incidentNode) exceedLimits() {
	must(n.t, create(n.t.Context(), n.b.Client.CoreV1().LimitRanges(n.neighbour()), &corev1.LimitRange{
		ObjectMeta: metav1.ObjectMeta{Name: "defaults"},
		Spec:       corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{{Type: corev1.LimitTypeContainer, Default: ephemeral("15Mi")}}},
	}))
	exceeds := func(name, script string, rule episode.Rule, says string, changes ...func(*corev1.PodSpec)) {
		n.start(n.Name, name, script, truth{rule: rule, role: episode.Cause, says: says}, changes...)
	}
	low := func() string { return fmt.Sprint(2+n.random.IntN(6), "Mi") }
	limit := func(s *corev1.PodSpec) { s.Containers[0].Resources.Limits = ephemeral(low()) }
	const layer, dir, ofMain = "fallocate -l 30M /big", "fallocate -l 30M /scratch/big", `spec\.containers\[main\]\.resources\.limits`
	exceeds("layer", layer, episode.PodLimit, ofMain, limit)
	exceeds("polite", layer+"; "+exitsZero, episode.PodLimit, ofMain, limit)
	exceeds("dir-counts", dir, episode.PodLimit, `room in that limit for emptyDir scratch`, limit, withEmptyDir("1Gi"))
	exceeds("injected", layer, episode.PodLimit, `spec\.containers\[sidecar\].*no limit for container main`, withSidecar("true", low()))
	exceeds("one-of-two", layer, episode.ContainerLimit, ofMain, limit, withSidecar("true", "100Mi"))
	exceeds("chatty", "yes $(seq 300) | head -c 9000000", episode.ContainerLimit, ofMain, limit, withSidecar("true", "100Mi"))
	exceeds("dir", dir, episode.VolumeLimit, `spec\.volumes\[scratch\]\.emptyDir\.sizeLimit`, withEmptyDir(low()))
	exceeds("polite-dir", dir+"; "+exitsZero, episode.VolumeLimit, `mounted at /scratch`, withEmptyDir(low()))
	exceeds("fetches", layer, episode.PodLimit, `Raise the limit of init container fetch`, func(s *corev1.PodSpec) {
		s.InitContainers = []corev1.Container{scripted("fetch", "exit 0", low())}
	})
	n.start(n.neighbour(), "defaulted", layer, truth{rule: episode.PodLimit, role: episode.Cause, says: `15Mi, the default of a LimitRange`})
	n.startProbed("queue", dir, truth{rule: episode.VolumeLimit, role: episode.Cause}, withEmptyDir(low()))
	n.await("all have been evicted", func() error {
		for workload, is := range n.truths {
			namespace, name, _ := strings.Cut(workload, "/")
			if is.role == episode.Cause && !slices.ContainsFunc(n.b.history.podsOf(namespace, name), pod.ended) {
				return fmt.Errorf("%s has not", workload)
			}
		}
		return nil
	})
}

// leaveMemory reserves all but so much for the system, so that the pods' cgroup has that as its limit.
func (n diskNode) leaveMemory(mib int) {
	n.sh(fmt.Sprintf(`awk '/^MemTotal/ { print "systemReserved: {memory: " $2 - %d "Ki}" }' /proc/meminfo >>/var/lib/kubelet/config.yaml
		systemctl restart kubelet`, mib<<10))
}

func inMemory() corev1.VolumeSource {
	return corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}}
}

// exitsZero makes an evicted pod count as Succeeded.
const exitsZero = "trap 'exit 0' TERM; sleep 86400 & wait"

func ephemeral(quantity string) corev1.ResourceList {
	if quantity == "" {
		return nil
	}
	return corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse(quantity)}
}

func scripted(name, script, limit string) corev1.Container {
	return corev1.Container{
		Name: name, Image: kubeadm.Busybox, Command: []string{"sh", "-c", "trap 'exit 1' TERM; " + script + "; sleep 86400 & wait"},
		Resources: corev1.ResourceRequirements{Limits: ephemeral(limit)},
	}
}

func withPriority(s *corev1.PodSpec) { s.PriorityClassName = "important" }

func withSidecar(script, limit string) func(*corev1.PodSpec) {
	return func(s *corev1.PodSpec) { s.Containers = append(s.Containers, scripted("sidecar", script, limit)) }
}

func withVolume(name string, source corev1.VolumeSource) func(*corev1.PodSpec) {
	return func(s *corev1.PodSpec) {
		s.Volumes = append(s.Volumes, corev1.Volume{Name: name, VolumeSource: source})
		s.Containers[0].VolumeMounts = append(s.Containers[0].VolumeMounts, corev1.VolumeMount{Name: name, MountPath: "/" + name})
	}
}

func withEmptyDir(limit string) func(*corev1.PodSpec) {
	dir := &corev1.EmptyDirVolumeSource{}
	if limit != "" {
		dir.SizeLimit = new(resource.MustParse(limit))
	}
	return withVolume("scratch", corev1.VolumeSource{EmptyDir: dir})
}
