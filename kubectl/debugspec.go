package kubectl

import (
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/internal/api/gateway"
)

const (
	debugContainer = "cleave"
	// programFolder is in memory, and gets the program.
	programFolder = "/cleave-program"
	// debugName is the value of the pod's nameLabel.
	debugName = "cleave-debug"
	// The pod lives at most so long, whatever becomes of the plugin, and debugLife beyond the limit of its answer. A Job that has
	// ended stays for debugKept, so that the plugin can read why.
	debugLife, pruneLife, pageLife, debugKept = pullWithin + sendWithin, 3 * time.Hour, 8 * time.Hour, 15 * time.Second
)

// debugSpec says which pod to run.
type debugSpec struct {
	node      *corev1.Node
	namespace string
	image     podImage
	// chart is nil unless the pod is to use the image of the chart's pod, which this is.
	chart *corev1.Pod
	// config is the chart's configuration; empty if the node's applies.
	config string
	// program is cleave for the node; nil if the image has it.
	program []byte
	// critical is needed under DiskPressure: the kubelet then refuses all other pods.
	critical bool
	// criticalClass is empty for the usual priority class of a critical pod.
	criticalClass string
	// forPage keeps the figures current.
	forPage bool
	// prune is nil unless the pod is for that command.
	prune *PruneOptions
	// command is nil unless the pod is to run one of [gateway.ReadingCommands].
	command []string
	// overcommit requests no memory.
	overcommit bool
	// limit is how long it may work on an answer.
	limit time.Duration
	port  int
}

// writes says that the pod may change the node's files.
func (s debugSpec) writes() bool { return s.prune != nil && s.prune.Confirm != nil }

// args are those of cleave in the pod.
func (s debugSpec) args() []string {
	port := fmt.Sprint("--port=", s.port)
	if s.command != nil {
		args := []string{gateway.DebugCommand, port, "--"}
		for _, arg := range s.command {
			args = append(args, strings.ReplaceAll(arg, "$", "$$")) // the kubelet expands $ in arguments
		}
		return args
	}
	if s.prune == nil {
		return []string{gateway.DebugCommand, port, fmt.Sprint("--keep-current=", s.forPage)}
	}
	own := []string{gateway.PruneCommand, port}
	if s.config != "" { // encoded, since the kubelet expands $ in arguments
		own = append(own, "--chart-config="+base64.StdEncoding.EncodeToString([]byte(s.config)))
	}
	return slices.Concat(own, []string{"--"}, s.prune.Flags, []string{fmt.Sprint("--dry-run=", !s.writes())})
}

// capabilities let the pod enter the node's root, read all folders, see other processes' open files, trace writes, and tell
// whether a log is open. One that writes may also delete the files of other users.
func (s debugSpec) capabilities() []corev1.Capability {
	toRead := []corev1.Capability{"SYS_CHROOT", "DAC_READ_SEARCH", "SYS_PTRACE", "SYS_ADMIN", "LEASE"}
	if s.writes() {
		return append(toRead, "DAC_OVERRIDE", "FOWNER")
	}
	return toRead
}

// notice says what the pod may do.
func (s debugSpec) notice(job *batchv1.Job) string {
	changes := "It changes nothing."
	if s.writes() {
		changes = "It may write there, to delete what its plan has."
	}
	text := fmt.Sprintf("Starting the Job %s/%s on %s, and removing it afterwards. Its pod has root's rights there:\n"+
		"it reads the node's files and processes and asks containerd. %s", job.Namespace, job.Name, s.node.Name, changes)
	if s.critical {
		text += " It is a critical pod, because of DiskPressure."
	}
	return text
}

// job runs the pod, so that the cluster removes it even if the plugin can't.
func (s debugSpec) job() *batchv1.Job {
	life := debugLife + s.limit
	if s.forPage {
		life = pageLife
	} else if s.writes() {
		life = pruneLife
	}
	labels := map[string]string{nameLabel: debugName}
	return &batchv1.Job{
		TypeMeta:   metav1.TypeMeta{APIVersion: "batch/v1", Kind: "Job"},
		ObjectMeta: metav1.ObjectMeta{Namespace: s.namespace, Name: debugName + "-" + strings.ToLower(rand.Text()[:6]), Labels: labels},
		Spec: batchv1.JobSpec{
			BackoffLimit: new(int32(0)), ActiveDeadlineSeconds: new(int64(life.Seconds())), TTLSecondsAfterFinished: new(int32(debugKept.Seconds())),
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: s.pod()},
		},
	}
}

func (s debugSpec) pod() corev1.PodSpec {
	none := resource.MustParse("0") // a missing request would default to the limit, or to a LimitRange's value
	limit := *resource.NewQuantity(gateway.DebugMemory, resource.BinarySI)
	request := limit
	if s.overcommit {
		request = none
	}
	c := corev1.Container{
		Name: debugContainer, Image: s.image.name, ImagePullPolicy: corev1.PullNever, Stdin: true, StdinOnce: true, WorkingDir: "/",
		Command: []string{"/cleave"}, Args: s.args(),
		Resources: corev1.ResourceRequirements{
			Requests: corev1.ResourceList{corev1.ResourceCPU: none, corev1.ResourceMemory: request, corev1.ResourceEphemeralStorage: none},
			Limits:   corev1.ResourceList{corev1.ResourceMemory: limit},
		},
		TerminationMessagePolicy: corev1.TerminationMessageFallbackToLogsOnError,
		SecurityContext: &corev1.SecurityContext{
			RunAsUser: new(int64(0)), RunAsGroup: new(int64(0)), ReadOnlyRootFilesystem: new(true),
			Capabilities:    &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}, Add: s.capabilities()},
			AppArmorProfile: &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeUnconfined},
			SeccompProfile:  &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeUnconfined},
			SELinuxOptions:  &corev1.SELinuxOptions{Type: "spc_t"},
		},
	}
	if s.image.pull {
		c.ImagePullPolicy = corev1.PullIfNotPresent
	}
	// The node's network needs no address, which its network plugin would have to write down.
	pod := corev1.PodSpec{
		NodeName: s.node.Name, HostPID: true, HostNetwork: true, DNSPolicy: corev1.DNSDefault, RestartPolicy: corev1.RestartPolicyNever,
		AutomountServiceAccountToken: new(false), EnableServiceLinks: new(false), ImagePullSecrets: s.image.secrets,
		// Otherwise it would stay until the kubelet confirms its end, which one with a full disk may never do.
		TerminationGracePeriodSeconds: new(int64(0)),
		Tolerations:                   []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
	}
	if s.critical {
		pod.PriorityClassName = cmp.Or(s.criticalClass, "system-cluster-critical")
	}
	mount := func(name, at string, source corev1.VolumeSource) {
		m := corev1.VolumeMount{Name: name, MountPath: at}
		if source.HostPath != nil { // with this propagation it keeps no volume from being unmounted
			m.ReadOnly, m.MountPropagation = at != gateway.DebugHost || !s.writes(), new(corev1.MountPropagationHostToContainer)
		}
		pod.Volumes, c.VolumeMounts = append(pod.Volumes, corev1.Volume{Name: name, VolumeSource: source}), append(c.VolumeMounts, m)
	}
	ofHost := func(path string, kind corev1.HostPathType) corev1.VolumeSource {
		return corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path, Type: &kind}}
	}
	mount("host", gateway.DebugHost, ofHost("/", corev1.HostPathDirectory))
	if s.program != nil {
		// The node's own shell receives the program, so the image need not have one, and nothing of it runs.
		// No folder of libraries is mounted: mounts follow the image's links, and cover each other where those lead to one
		// folder. Those of programs only serve the node's absolute links and #! lines.
		loader, libraries := loaderOf(s.node)
		mount("bin", "/bin", ofHost("/bin", corev1.HostPathDirectory))
		mount("usr-bin", "/usr/bin", ofHost("/usr/bin", corev1.HostPathDirectory))
		mount("loader", loader, ofHost(loader, corev1.HostPathFile))
		inMemory := corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}}
		mount("program", programFolder, inMemory)
		// Nor may the image's files or variables have the loader run its code (ld.so(8)).
		mount("etc", "/etc", inMemory)
		c.Env = []corev1.EnvVar{{Name: "LD_LIBRARY_PATH", Value: libraries}, {Name: "LC_ALL", Value: "C"}}
		for name := range strings.FieldsSeq("LD_PRELOAD LD_AUDIT GLIBC_TUNABLES GCONV_PATH LOCPATH") {
			c.Env = append(c.Env, corev1.EnvVar{Name: name})
		}
		receive := fmt.Sprintf(`timeout %.0f head -c %d >"$0" && chmod 500 "$0" && exec env -i PATH=/usr/bin:/bin "$0" "$@"`, sendWithin.Seconds(), len(s.program))
		const bin, usrBin = gateway.DebugHost + "/bin", gateway.DebugHost + "/usr/bin"
		c.Command = []string{usrBin + "/env", "-i", "PATH=" + bin + ":" + usrBin, "LD_LIBRARY_PATH=" + libraries, "sh", "-c", receive, programFolder + "/cleave"}
	}
	pod.Containers = []corev1.Container{c}
	return pod
}

// loaderOf returns the dynamic loader of a node's programs, which is empty if it is unknown, and the search path for their
// libraries in the pod.
func loaderOf(node *corev1.Node) (loader, libraries string) {
	var machine string
	switch node.Status.NodeInfo.Architecture {
	case "amd64":
		machine, loader = "x86_64", "/lib64/ld-linux-x86-64.so.2"
	case "arm64":
		machine, loader = "aarch64", "/lib/ld-linux-aarch64.so.1"
	default:
		return "", ""
	}
	if strings.HasPrefix(node.Status.NodeInfo.OSImage, "Alpine") {
		loader = "/lib/ld-musl-" + machine + ".so.1"
	}
	var folders []string
	for _, top := range []string{gateway.DebugHost + "/usr", gateway.DebugHost} {
		folders = append(folders, top+"/lib/"+machine+"-linux-gnu", top+"/lib64", top+"/lib")
	}
	return loader, strings.Join(folders, ":")
}
