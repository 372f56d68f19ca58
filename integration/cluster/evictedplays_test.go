package cluster_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/lab/kubeadm"
)

// An incident makes the kubelet of a node of its own evict pods.
type incident struct {
	name string
	rule episode.Rule
	play func(*incidentNode)
}

// volumesMeasured is after how many seconds the kubelet has measured a volume, at the latest.
const volumesMeasured = 125

func incidents() []incident {
	return []incident{
		{"emptydir", episode.NodeSpace, func(n *incidentNode) {
			n.cause("executor-4", "head -c 150000 /dev/zero >/state; "+n.fills("/scratch", volumesMeasured), withEmptyDir(""))
		}},
		{"limits", "", (*incidentNode).exceedLimits},
		{"emptydir-fast", episode.NodeSpace, func(n *incidentNode) { n.cause("unpack", n.fills("/scratch", 0), withEmptyDir("")) }},
		{"sidecar", episode.NodeSpace, func(n *incidentNode) { n.cause("runner", idle, withSidecar(n.fills("", 0), "")) }},
		{"important", episode.NodeSpace, func(n *incidentNode) { n.cause("report", n.fills("", 0), withPriority) }},
		{"inodes", episode.NodeInodes, func(n *incidentNode) { n.cause("sessions", n.makesFiles()) }},
		{"important-inodes", episode.NodeInodes, func(n *incidentNode) { n.cause("mailer", n.makesFiles(), withPriority) }},
		{"hostpath", episode.NodeSpace, func(n *incidentNode) {
			n.cause("builder", n.fills("/store", 0), withVolume("store", corev1.VolumeSource{
				HostPath: &corev1.HostPathVolumeSource{Path: "/var/lib/store", Type: new(corev1.HostPathDirectoryOrCreate)},
			}))
		}},
		{"host", episode.NodeSpace, func(n *incidentNode) { n.sh(n.fills("/var", 0)) }},
		// In the next three the shortage ends right after the eviction of a pod that did not cause it.
		{"host-to-the-line", episode.NodeSpace, func(n *incidentNode) { n.holdOldData(); n.sh(n.fills("/var", 0)) }},
		{"pod-to-the-line", episode.NodeSpace, func(n *incidentNode) { n.holdOldData(); n.cause("loader", n.fills("", 0), withPriority) }},
		{"host-spike", episode.NodeSpace, func(n *incidentNode) {
			n.sh(n.fills("/var", 0) + "; until journalctl -u kubelet -n 200 | grep -q 'pods ranked for eviction'; do sleep 0.3; done; rm /var/fill-*")
		}},
		// In the next three the cause is gone when root asks, and its space has come free too.
		{"job-completes", episode.NodeSpace, func(n *incidentNode) {
			n.startVictim("fallocate -l 150M /scratch/cache", withEmptyDir(""))
			n.cause("job", n.fills("/scratch", volumesMeasured)+"; until [ -e /scratch/done ]; do sleep 1; done; exit 0", withEmptyDir(""), withPriority)
			n.cleanUp = "for d in /var/lib/kubelet/pods/*/volumes/*/scratch; do touch $d/done; done; while ls /var/lib/kubelet/pods/*/volumes/*/scratch/fill-1; do sleep 1; done"
		}},
		{"grower-shrinks", episode.NodeSpace, func(n *incidentNode) {
			n.startVictim("fallocate -l 650M /old")
			n.cause("grower", n.fills("/scratch", 0), withEmptyDir(""), withPriority)
			n.cleanUp = "rm /var/lib/kubelet/pods/*/volumes/*/scratch/fill-*"
		}},
		{"root-cleans-up", episode.NodeInodes, func(n *incidentNode) {
			n.startVictim("mkdir /s; cd /s; seq 3000 | xargs touch")
			n.sh(n.makesFiles())
			n.cleanUp = "rm -r /[0-9] /10"
		}},
		{"claim", episode.NodeSpace, func(n *incidentNode) { n.cause("uploads", n.fills("/data", 0), n.withLocalClaim()) }},
		{"memory", episode.Memory, func(n *incidentNode) {
			n.leaveMemory(500)
			n.start(n.Name, "heap", "sleep 15; fallocate -l 215M /a/heap; fallocate -l 215M /b/heap", truth{rule: n.rule}, withVolume("a", inMemory()), withVolume("b", inMemory()))
		}},
	}
}

// incidentNode has the pods of an incident, in the namespace of its name and in that of a neighbour.
type incidentNode struct {
	diskNode
	incident
	random *rand.Rand
	// truths are by namespace/name.
	truths map[string]truth
	// cleanUp is a script that runs after the evictions.
	cleanUp string
}

// truth is how a pod was made to behave.
type truth struct {
	rule episode.Rule
	role episode.Role
	// says is a pattern for the answer while the pod is there.
	says string
}

func (n *incidentNode) neighbour() string { return "beside-" + n.Name }

// start creates a pod whose container runs a script, and then idles.
func (n *incidentNode) start(namespace, name, script string, is truth, changes ...func(*corev1.PodSpec)) {
	n.t.Helper()
	spec := corev1.PodSpec{
		NodeName: n.Name, HostNetwork: true, AutomountServiceAccountToken: new(false), RestartPolicy: corev1.RestartPolicyNever,
		Containers: []corev1.Container{scripted("main", script, "")},
	}
	for _, change := range changes {
		change(&spec)
	}
	n.truths[namespace+"/"+name] = is
	n.await("pod "+name+" is created", func() error { // its namespace may have no service account yet
		return create(n.t.Context(), n.b.Client.CoreV1().Pods(namespace), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: spec})
	})
}

func (n *incidentNode) cause(name, script string, changes ...func(*corev1.PodSpec)) {
	n.start(n.Name, name, script, truth{rule: n.rule, role: episode.Cause}, changes...)
}

// startBystanders starts pods that write a little once, some with an emptyDir or a request.
func (n *incidentNode) startBystanders() {
	is := truth{rule: n.rule, role: episode.Bystander}
	if n.rule == episode.Memory {
		is.role = ""
	}
	for i := range 2 + n.random.IntN(2) {
		script, changes := fmt.Sprintf("fallocate -l %dM /cache", 2+n.random.IntN(10)), []func(*corev1.PodSpec){}
		switch n.random.IntN(5) {
		case 0:
			script, changes = script+"; fallocate -l 1M /scratch/a", append(changes, withEmptyDir(""))
		case 1:
			changes = append(changes, func(s *corev1.PodSpec) { s.Containers[0].Resources.Requests = ephemeral("20Mi") })
		case 2:
			script += "; " + exitsZero
		}
		n.start([]string{n.Name, n.neighbour()}[n.random.IntN(2)], fmt.Sprint("web-", i+1), script, is, changes...)
	}
	n.awaitMeasured()
}

// holdOldData starts a pod that has much, and does not grow.
func (n *incidentNode) holdOldData() {
	n.startVictim(fmt.Sprintf("fallocate -l %dM /old", 120+n.random.IntN(280)))
}

// startVictim starts the bystander that the kubelet will rank first.
func (n *incidentNode) startVictim(script string, changes ...func(*corev1.PodSpec)) {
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

// awaitMeasured waits until all pods run, and containerd has measured their layers.
func (n *incidentNode) awaitMeasured() {
	n.await("all pods run", func() error {
		for _, p := range n.list() {
			if p.Status.Phase != corev1.PodRunning {
				return fmt.Errorf("%s is %s", p.Name, p.Status.Phase)
			}
		}
		return nil
	})
	<-time.After(12 * time.Second)
}

func (n *incidentNode) list() []corev1.Pod {
	all, err := n.b.Client.CoreV1().Pods("").List(n.t.Context(), metav1.ListOptions{FieldSelector: "spec.nodeName=" + n.Name, ResourceVersion: "0"})
	must(n.t, err)
	return all.Items
}

func (n *incidentNode) statfs() (s syscall.Statfs_t) {
	must(n.t, syscall.Statfs(n.Path("/"), &s))
	return s
}

// fills is a script that takes the disk 50 to 90 MiB below the threshold, in ten steps with a pause before the last two.
func (n *incidentNode) fills(folder string, pauseSeconds int) string {
	s := n.statfs()
	total := (int64(s.Bavail)-int64(s.Blocks)*thresholdPercent/100)*s.Bsize + (50+n.random.Int64N(40))<<20
	return fmt.Sprintf("for i in $(seq 10); do sleep %d; fallocate -l %d %s/fill-$i; [ $i != 8 ] || sleep %d; done", 2+n.random.IntN(3), total/10, folder, pauseSeconds)
}

// makesFiles is a script that leaves 2 % of the inodes.
func (n *incidentNode) makesFiles() string {
	s := n.statfs()
	return fmt.Sprintf("for i in $(seq 10); do sleep %d; mkdir /$i; cd /$i; seq %d | xargs touch; done", 2+n.random.IntN(3), (s.Ffree-s.Files/50)/10)
}

// exceedLimits has pods exceed each kind of limit, on a node with room.
func (n *incidentNode) exceedLimits() {
	must(n.t, create(n.t.Context(), n.b.Client.CoreV1().LimitRanges(n.neighbour()), &corev1.LimitRange{
		ObjectMeta: metav1.ObjectMeta{Name: "defaults"},
		Spec:       corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{{Type: corev1.LimitTypeContainer, Default: ephemeral("15Mi")}}},
	}))
	exceeds := func(name, script string, rule episode.Rule, says string, changes ...func(*corev1.PodSpec)) {
		n.start(n.Name, name, script, truth{rule, episode.Cause, says}, changes...)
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
	n.start(n.neighbour(), "defaulted", layer, truth{episode.PodLimit, episode.Cause, `15Mi, the default of a LimitRange`})
	n.await("all have been evicted", func() error {
		for _, p := range n.list() {
			if !strings.HasPrefix(p.Name, "web-") && !(pod{Pod: &p}).ended() {
				return fmt.Errorf("%s is %s", p.Name, p.Status.Phase)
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
