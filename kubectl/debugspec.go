package kubectl

import (
	"cmp"
	"context"
	"crypto/rand"
	"debug/elf"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/agent/view/gateway"
	"github.com/cleave-cri/cleave/internal/shell"
)

const (
	debugContainer = "cleave"
	// programFolder is in memory, and gets the program.
	programFolder = "/cleave-program"
	// The pod lives at most so long, whatever becomes of the plugin. A Job that has ended stays for debugKept, so that the
	// plugin can read why.
	debugLife, pruneLife, pageLife, debugKept = 10 * time.Minute, time.Hour, 8 * time.Hour, 15 * time.Second
)

// debugSpec says which pod to run.
type debugSpec struct {
	node  *corev1.Node
	image string
	// program is cleave for the node; nil if the image has it.
	program []byte
	// critical is needed under DiskPressure: the kubelet then refuses all other pods.
	critical bool
	// forPage keeps the figures current.
	forPage bool
	// prune is nil unless the pod is for that command.
	prune *PruneOptions
	port  int
}

// writes says that the pod may change the node's files.
func (s debugSpec) writes() bool { return s.prune != nil && s.prune.Confirm != nil }

// args are those of cleave in the pod.
func (s debugSpec) args() []string {
	port := fmt.Sprint("--port=", s.port)
	if s.prune == nil {
		return []string{gateway.DebugCommand, port, fmt.Sprint("--keep-current=", s.forPage)}
	}
	return slices.Concat([]string{gateway.PruneCommand, port, "--"}, s.prune.Flags, []string{fmt.Sprint("--dry-run=", !s.writes())})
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
func (s debugSpec) job(namespace string) *batchv1.Job {
	life := debugLife
	if s.forPage {
		life = pageLife
	} else if s.writes() {
		life = pruneLife
	}
	labels := map[string]string{"app.kubernetes.io/name": "cleave-debug"}
	return &batchv1.Job{
		TypeMeta:   metav1.TypeMeta{APIVersion: "batch/v1", Kind: "Job"},
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "cleave-debug-" + strings.ToLower(rand.Text()[:6]), Labels: labels},
		Spec: batchv1.JobSpec{
			BackoffLimit: new(int32(0)), ActiveDeadlineSeconds: new(int64(life.Seconds())), TTLSecondsAfterFinished: new(int32(debugKept.Seconds())),
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: s.pod()},
		},
	}
}

func (s debugSpec) pod() corev1.PodSpec {
	none := resource.MustParse("0") // also where a LimitRange has defaults
	c := corev1.Container{
		Name: debugContainer, Image: s.image, ImagePullPolicy: corev1.PullIfNotPresent, Stdin: true, StdinOnce: true, WorkingDir: "/",
		Command: []string{"/cleave"}, Args: s.args(),
		Resources:                corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceCPU: none, corev1.ResourceMemory: none, corev1.ResourceEphemeralStorage: none}},
		TerminationMessagePolicy: corev1.TerminationMessageFallbackToLogsOnError,
		SecurityContext: &corev1.SecurityContext{
			RunAsUser: new(int64(0)), RunAsGroup: new(int64(0)), ReadOnlyRootFilesystem: new(true),
			Capabilities:    &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}, Add: s.capabilities()},
			AppArmorProfile: &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeUnconfined},
			SeccompProfile:  &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeUnconfined},
			SELinuxOptions:  &corev1.SELinuxOptions{Type: "spc_t"},
		},
	}
	// The node's network needs no address, which its network plugin would have to write down.
	pod := corev1.PodSpec{
		NodeName: s.node.Name, HostPID: true, HostNetwork: true, DNSPolicy: corev1.DNSDefault, RestartPolicy: corev1.RestartPolicyNever,
		AutomountServiceAccountToken: new(false), EnableServiceLinks: new(false),
		// Otherwise it would stay until the kubelet confirms its end, which one with a full disk may never do.
		TerminationGracePeriodSeconds: new(int64(0)),
		Tolerations:                   []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
	}
	if s.critical {
		pod.PriorityClassName = "system-cluster-critical"
	}
	mount := func(name, at string, source corev1.VolumeSource) {
		m := corev1.VolumeMount{Name: name, MountPath: at}
		if source.HostPath != nil { // with this propagation it keeps no volume from being unmounted
			m.ReadOnly, m.MountPropagation = at != gateway.DebugHost || !s.writes(), new(corev1.MountPropagationHostToContainer)
		}
		pod.Volumes, c.VolumeMounts = append(pod.Volumes, corev1.Volume{Name: name, VolumeSource: source}), append(c.VolumeMounts, m)
	}
	ofHost := func(folder string) corev1.VolumeSource {
		return corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: folder, Type: new(corev1.HostPathDirectory)}}
	}
	mount("host", gateway.DebugHost, ofHost("/"))
	if s.program != nil {
		// The node's own shell receives the program, so the image need not have one, and nothing of it runs.
		folders := []string{"usr", "bin", "lib"}
		if s.node.Status.NodeInfo.Architecture == "amd64" {
			folders = append(folders, "lib64")
		}
		for _, folder := range folders {
			mount(folder, "/"+folder, ofHost("/"+folder))
		}
		inMemory := corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}}
		mount("program", programFolder, inMemory)
		// Nor may the image's files or variables have the loader run its code (ld.so(8)).
		mount("etc", "/etc", inMemory)
		for name := range strings.FieldsSeq("LD_PRELOAD LD_AUDIT LD_LIBRARY_PATH GLIBC_TUNABLES GCONV_PATH LOCPATH") {
			c.Env = append(c.Env, corev1.EnvVar{Name: name})
		}
		receive := fmt.Sprintf(`timeout %.0f head -c %d >"$0" && chmod 500 "$0" && exec "$0" "$@"`, startWithin.Seconds(), len(s.program))
		c.Command = []string{"/usr/bin/env", "-i", "PATH=/usr/bin:/bin", "/bin/sh", "-c", receive, programFolder + "/cleave"}
	}
	pod.Containers = []corev1.Container{c}
	return pod
}

// imageAndProgram are those for a node. program is nil if the image is cleave's own.
func (c *Cluster) imageAndProgram(ctx context.Context, node *corev1.Node) (image string, program []byte, err error) {
	if system := node.Status.NodeInfo.OperatingSystem; system != "linux" {
		return "", nil, fmt.Errorf("node %s runs %s, and cleave only Linux", node.Name, system)
	}
	if image = c.Debug.Image; image != "" && c.Debug.Program == "" {
		return image, nil, nil
	}
	if program, err = findProgram(c.Debug.Program, node.Status.NodeInfo.Architecture); err != nil || image != "" {
		return image, program, err
	}
	image, err = c.presentImage(ctx, node)
	return image, program, err
}

// presentImage is an image that the node has, so that nothing is pulled: that of sandboxes, which is never deleted, or else
// that of a running pod of the cluster itself, or else the smallest.
func (c *Cluster) presentImage(ctx context.Context, node *corev1.Node) (string, error) {
	var names []string
	for _, image := range slices.SortedStableFunc(slices.Values(node.Status.Images), func(a, b corev1.ContainerImage) int { return cmp.Compare(a.SizeBytes, b.SizeBytes) }) {
		if n := len(image.Names); n > 0 {
			names = append(names, image.Names[n-1]) // tags come after digests
		}
	}
	if i := slices.IndexFunc(names, sandboxImage.MatchString); i >= 0 {
		return names[i], nil
	}
	pods, _ := c.podsOn(ctx, metav1.NamespaceSystem, node.Name) //nolint:errcheck // then there is none
	if i := slices.IndexFunc(pods, func(p corev1.Pod) bool { return p.Status.Phase == corev1.PodRunning }); i >= 0 {
		return pods[i].Spec.Containers[0].Image, nil
	}
	if len(names) == 0 {
		return "", fmt.Errorf("node %s lists no image: try again in a minute if it is new, or name cleave's with --image, or any other with --image and --program", node.Name)
	}
	return names[0], nil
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
