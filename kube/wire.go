package kube

import (
	"bytes"
	"encoding/json"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	apiruntime "k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cleave-cri/cleave/engine"
)

// The annotations by which the kubelet marks static and mirror pods
// (pkg/kubelet/types/pod_update.go).
const (
	annotationSource = "kubernetes.io/config.source"
	annotationMirror = "kubernetes.io/config.mirror"
	annotationHash   = "kubernetes.io/config.hash"
)

// wirePod is the decoded part of a v1 Pod: only what a Pod needs. All sources use it. Compared with
// the full type it takes a tenth of the memory on a node with long environments and managed fields,
// and it accepts invalid quantities.
type wirePod struct {
	metav1.TypeMeta
	Metadata wireMeta   `json:"metadata"`
	Spec     wireSpec   `json:"spec"`
	Status   wireStatus `json:"status"`
}

type wirePodList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata"`
	Items           []wirePod `json:"items"`
}

type wireMeta struct {
	Name              string                  `json:"name"`
	Namespace         string                  `json:"namespace"`
	UID               string                  `json:"uid"`
	ResourceVersion   string                  `json:"resourceVersion"`
	CreationTimestamp time.Time               `json:"creationTimestamp"`
	Labels            wireLabels              `json:"labels"`
	DeletionTimestamp *string                 `json:"deletionTimestamp"`
	Annotations       wireAnnotations         `json:"annotations"`
	OwnerReferences   []metav1.OwnerReference `json:"ownerReferences"`
	Managers          []wireManager           `json:"managedFields"`
}

// wireLabels are the labels that matter, of a pod or of its node selector.
type wireLabels struct {
	TemplateHash string `json:"pod-template-hash"`
	Hostname     string `json:"kubernetes.io/hostname"`
}

// wireAnnotations keeps the few that matter; all together may have 256 KiB.
type wireAnnotations map[string]string

// UnmarshalJSON implements [json.Unmarshaler].
func (a *wireAnnotations) UnmarshalJSON(data []byte) error {
	var all map[string]string
	if err := json.Unmarshal(data, &all); err != nil {
		return err
	}
	*a = nil
	for _, key := range []string{annotationSource, annotationMirror, annotationHash, metav1.InitialEventsAnnotationKey} {
		if value, ok := all[key]; ok {
			if *a == nil {
				*a = wireAnnotations{}
			}
			(*a)[key] = strings.Clone(value)
		}
	}
	return nil
}

type wireSpec struct {
	NodeName       string               `json:"nodeName"`
	NodeSelector   wireLabels           `json:"nodeSelector"`
	Affinity       wireAffinity         `json:"affinity"`
	RestartPolicy  corev1.RestartPolicy `json:"restartPolicy"`
	Priority       *int32               `json:"priority"`
	PriorityClass  string               `json:"priorityClassName"`
	Grace          *int64               `json:"terminationGracePeriodSeconds"`
	Containers     []wireContainer      `json:"containers"`
	InitContainers []wireContainer      `json:"initContainers"`
	Ephemeral      []wireContainer      `json:"ephemeralContainers"`
	Overhead       map[string]amount    `json:"overhead"`
	Resources      *wireResources       `json:"resources"`
	Volumes        []wireVolume         `json:"volumes"`
	Tolerations    []wireToleration     `json:"tolerations"`
}

type wireContainer struct {
	Name          string                        `json:"name"`
	Image         string                        `json:"image"`
	PullPolicy    corev1.PullPolicy             `json:"imagePullPolicy"`
	RestartPolicy string                        `json:"restartPolicy"`
	RestartRules  []corev1.ContainerRestartRule `json:"restartPolicyRules"`
	Resources     wireResources                 `json:"resources"`
	Mounts        []struct {
		Name     string `json:"name"`
		Path     string `json:"mountPath"`
		SubPath  string `json:"subPath"`
		ReadOnly bool   `json:"readOnly"`
	} `json:"volumeMounts"`
}

type wireResources struct {
	Requests map[string]amount `json:"requests"`
	Limits   map[string]amount `json:"limits"`
}

type wireVolume struct {
	Name     string `json:"name"`
	EmptyDir *struct {
		Medium    string  `json:"medium"`
		SizeLimit *amount `json:"sizeLimit"`
	} `json:"emptyDir"`
	ConfigMap   *struct{}                    `json:"configMap"`
	Secret      *struct{}                    `json:"secret"`
	Projected   *struct{}                    `json:"projected"`
	DownwardAPI *struct{}                    `json:"downwardAPI"`
	GitRepo     *struct{}                    `json:"gitRepo"`
	HostPath    *corev1.HostPathVolumeSource `json:"hostPath"`
	Ephemeral   *struct{}                    `json:"ephemeral"`
	Image       *struct {
		Reference string `json:"reference"`
	} `json:"image"`
	Claim *struct {
		Name string `json:"claimName"`
	} `json:"persistentVolumeClaim"`
}

type wireToleration struct {
	Key      string `json:"key"`
	Operator string `json:"operator"`
	Value    string `json:"value"`
	Effect   string `json:"effect"`
}

type wireStatus struct {
	Phase          string                `json:"phase"`
	Reason         string                `json:"reason"`
	Message        string                `json:"message"`
	QoS            string                `json:"qosClass"`
	Conditions     []wireCondition       `json:"conditions"`
	Containers     []wireContainerStatus `json:"containerStatuses"`
	InitContainers []wireContainerStatus `json:"initContainerStatuses"`
	Extra          []wireExtra           `json:"extraNodeAllocatableResources"`
}

// wireExtra is what devices add to a container, or with an empty name to the pod.
type wireExtra struct {
	Container string `json:"containerName"`
	wireResources
}

type wireCondition struct {
	Type               corev1.PodConditionType `json:"type"`
	Status             corev1.ConditionStatus  `json:"status"`
	Reason             string                  `json:"reason"`
	Message            string                  `json:"message"`
	LastTransitionTime time.Time               `json:"lastTransitionTime"`
}

type wireContainerStatus struct {
	Name               string                `json:"name"`
	AllocatedResources map[string]amount     `json:"allocatedResources"`
	Image              string                `json:"image"`
	State              corev1.ContainerState `json:"state"`
	LastState          corev1.ContainerState `json:"lastState"`
	RestartCount       int32                 `json:"restartCount"`
}

// noRegistry matches the errors of Go's HTTP client and of containerd for a registry that does not answer. A pod's status
// has only their text.
var noRegistry = regexp.MustCompile(`dial tcp|no such host|i/o timeout|TLS handshake|failed to do request|\b50[234] [A-Z]`)

// noImage matches those for a registry that lacks or denies an image, and the back-off of a kubelet that gives no cause.
var noImage = regexp.MustCompile(`(?i): not found|manifest unknown|access denied|authoriz|\b40[134] [A-Z]|^Back-off pulling image "[^"]*"$`)

func (s *wireStatus) started() bool {
	return slices.ContainsFunc(slices.Concat(s.InitContainers, s.Containers), func(c wireContainerStatus) bool {
		return c.State.Running != nil || c.State.Terminated != nil || c.LastState.Terminated != nil
	})
}

// failingPulls are the images whose pull has failed for a cause.
func (s *wireStatus) failingPulls(cause *regexp.Regexp) (images []string) {
	for _, c := range slices.Concat(s.InitContainers, s.Containers) {
		if w := c.State.Waiting; w != nil && slices.Contains([]string{"ErrImagePull", "ImagePullBackOff", "RegistryUnavailable"}, w.Reason) && cause.MatchString(w.Message) {
			images = append(images, c.Image)
		}
	}
	return images
}

// amount is a quantity, or the fault of an invalid one.
type amount struct {
	q     *resource.Quantity
	fault string
}

// maxAmount is the longest accepted text of a quantity: valid ones are shorter.
const maxAmount = 100

// endless matches exponents of more than three digits. The quantity parser (apimachinery 0.37)
// takes minutes for some of them.
var endless = regexp.MustCompile(`[eE][+-]?0*[1-9][0-9]{3,}$`)

// UnmarshalJSON implements [json.Unmarshaler]. It never fails: one invalid pod must not hide all
// others.
func (a *amount) UnmarshalJSON(data []byte) error {
	text := string(data)
	if len(data) > 0 && data[0] == '"' {
		if err := json.Unmarshal(data, &text); err != nil {
			a.fault = "is not a quantity"
			return nil
		}
	}
	text = strings.TrimSpace(text)
	switch {
	case text == "null" || text == "":
		return nil
	case len(text) > maxAmount:
		a.fault = fmt.Sprintf("is not a quantity: %q…", text[:20])
		return nil
	case endless.MatchString(text):
		a.fault = fmt.Sprintf("is too large for a node: %s", text)
		return nil
	}
	q, err := resource.ParseQuantity(text)
	switch {
	case err != nil:
		a.fault = fmt.Sprintf("is not a quantity: %q", text)
	case q.Sign() < 0:
		a.fault = fmt.Sprintf("is negative: %s", text)
	default:
		a.q = &q
	}
	return nil
}

// GetObjectMeta returns the metadata that client-go needs.
func (p *wirePod) GetObjectMeta() metav1.Object {
	return &metav1.ObjectMeta{
		Name: p.Metadata.Name, Namespace: p.Metadata.Namespace, UID: types.UID(p.Metadata.UID), ResourceVersion: p.Metadata.ResourceVersion,
		Annotations: p.Metadata.Annotations,
	}
}

// DeepCopyObject implements [apiruntime.Object]. These objects are never changed, so that a copy
// may share.
func (p *wirePod) DeepCopyObject() apiruntime.Object { out := *p; return &out }

// DeepCopyObject implements [apiruntime.Object].
func (l *wirePodList) DeepCopyObject() apiruntime.Object {
	out := *l
	out.Items = slices.Clone(l.Items)
	return &out
}

// readPods decodes a list of pods from JSON.
func readPods(data []byte) ([]wirePod, error) {
	var list struct {
		Kind  string          `json:"kind"`
		Items json.RawMessage `json:"items"`
	}
	if err := json.Unmarshal(data, &list); err != nil {
		return nil, err
	}
	items := bytes.TrimSpace(list.Items)
	if list.Kind != "PodList" {
		return nil, fmt.Errorf("it is a %q, not a PodList", list.Kind)
	}
	if len(items) == 0 || bytes.Equal(items, []byte("null")) {
		return nil, nil // a kubelet without pods sends this
	}
	var pods []wirePod
	err := json.Unmarshal(items, &pods)
	return pods, err
}

// reasonEvicted is the reason in the status of an evicted pod.
const reasonEvicted = "Evicted"

// disruption is the pod's condition DisruptionTarget, the zero value unless that is true.
func (s wireStatus) disruption() wireCondition {
	for _, c := range s.Conditions {
		if c.Type == corev1.DisruptionTarget && c.Status == corev1.ConditionTrue {
			return c
		}
	}
	return wireCondition{}
}

// evicted says whether the kubelet has evicted the pod because a disk was short
// (pkg/kubelet/eviction/helpers.go, nodeLowMessageFmt).
func (s wireStatus) evicted() bool {
	what, low := strings.CutPrefix(s.evictionMessage(), "The node was low on resource: ")
	return low && (strings.HasPrefix(what, "ephemeral-storage") || strings.HasPrefix(what, "inodes"))
}

// evictionMessage is why the kubelet has ended the pod; empty if it has not. A pod whose containers exit
// with 0 at an eviction counts as Succeeded, and only its condition has the message.
func (s wireStatus) evictionMessage() string {
	switch c := s.disruption(); {
	case s.Phase == "Failed" && s.Reason == reasonEvicted:
		return s.Message
	case (s.Phase == "Succeeded" || s.Phase == "Failed") && c.Reason == corev1.PodReasonTerminationByKubelet:
		return c.Message
	}
	return ""
}

// overLimit says whether the kubelet has evicted the pod for a limit of ephemeral storage: its own, a
// container's or an emptyDir's (pkg/kubelet/eviction/helpers.go).
func (s wireStatus) overLimit() bool {
	has := func(words string) bool { return strings.Contains(s.evictionMessage(), words) }
	return has("Pod ephemeral local storage usage exceeds") || has("exceeded its local ephemeral storage limit") || has("Usage of EmptyDir volume")
}

// reader converts one wirePod into a Pod and collects faults.
type reader struct{ faults []string }

// pod returns the Pod, or an error if the pod can't be identified.
//
// Only the kubelet's own answer shows which pods are static: it overwrites the source that the
// pod's author may have written (pkg/kubelet/config/config.go, podStorage.merge). At the API server
// these are annotations like any other.
func (p *wirePod) pod(source string) (*Pod, error) {
	var r reader
	m := &p.Metadata
	out := &Pod{
		UID: m.UID, APIUID: m.UID, Namespace: m.Namespace, Name: m.Name,
		Owner: m.owner(), Controllers: m.controllers(), RestartPolicy: p.Spec.restartPolicy(), Pinned: p.pinned(),
		WaitedForNodeSince: p.waitedForNodeSince(),
		Marked:             p.Status.disruption().Reason == DisruptionReason, Priority: p.Spec.Priority, GraceSeconds: p.Spec.Grace,
		QoS: p.Status.QoS, Phase: p.Status.Phase, Started: p.Status.started(), Evicted: p.Status.evicted(), OverLimit: p.Status.overLimit(), Terminating: m.DeletionTimestamp != nil,
		ToleratesDiskPressure: slices.ContainsFunc(p.Spec.Tolerations, wireToleration.diskPressure),
	}
	if from, ok := m.Annotations[annotationSource]; ok && from != "api" && source == SourceKubelet {
		out.Static = true
		out.APIUID = ""
	}
	if source == SourceAPIServer {
		out.StandsFor = m.Annotations[annotationMirror]
	}
	switch {
	case m.Name == "" || m.Namespace == "":
		return nil, fmt.Errorf("pod %q in namespace %q with UID %q has no full name", m.Name, m.Namespace, m.UID)
	case out.UID == "":
		return nil, fmt.Errorf("pod %s has no UID", out)
	case len(p.Spec.Containers) == 0:
		r.add("it has no containers")
	}
	// The API server sets the priority of these classes; a kubelet without an API server may not
	// have it.
	if out.Priority == nil && (p.Spec.PriorityClass == "system-node-critical" || p.Spec.PriorityClass == "system-cluster-critical") {
		out.Priority = new(engine.SystemCritical)
	}
	out.Containers = r.containers(p.Spec.Containers, p.Status.Containers, p.Status.Extra)
	out.InitContainers = r.containers(p.Spec.InitContainers, p.Status.InitContainers, p.Status.Extra)
	out.FailingPulls, out.RefusedPulls = p.Status.failingPulls(noRegistry), p.Status.failingPulls(noImage)
	out.Failures, out.HostPaths = p.failures(), p.Spec.hostPaths()
	out.Wait = p.wait()
	out.Overhead = r.amounts("overhead", p.Spec.Overhead)
	out.Extra = r.extra("the pod", p.Status.Extra, "")
	r.podLevel(out, p.Spec.Resources)
	for i := range p.Spec.Volumes {
		out.Volumes = append(out.Volumes, r.volume(&p.Spec.Volumes[i]))
	}
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		if c.PullPolicy == corev1.PullNever {
			out.LocalImages = append(out.LocalImages, c.Image)
		}
	}
	out.Images, out.Claims, out.Faults = p.Spec.images(), p.claims(), r.faults
	return out, nil
}

func (s *wireSpec) images() (out []string) {
	add := func(name string) {
		if name != "" && !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	for _, c := range slices.Concat(s.InitContainers, s.Containers, s.Ephemeral) {
		add(c.Image)
	}
	for _, v := range s.Volumes {
		if v.Image != nil {
			add(v.Image.Reference)
		}
	}
	return out
}

func (s *wireSpec) hostPaths() (out []HostPath) {
	for _, c := range slices.Concat(s.Containers, s.InitContainers) {
		for _, m := range c.Mounts {
			if i := slices.IndexFunc(s.Volumes, func(v wireVolume) bool { return v.Name == m.Name && v.HostPath != nil }); i >= 0 && !m.ReadOnly {
				out = append(out, HostPath{path.Join("/", s.Volumes[i].HostPath.Path, m.SubPath), MountPoint{c.Name, path.Join("/", m.Path)}})
			}
		}
	}
	return out
}

// claims are the claims that the pod's containers mount. That of an ephemeral volume is named after the pod.
func (p *wirePod) claims() (out map[MountPoint]string) {
	byVolume := map[string]string{}
	for _, v := range p.Spec.Volumes {
		if v.Claim != nil {
			byVolume[v.Name] = v.Claim.Name
		} else if v.Ephemeral != nil {
			byVolume[v.Name] = p.Metadata.Name + "-" + v.Name
		}
	}
	for _, c := range slices.Concat(p.Spec.Containers, p.Spec.InitContainers) {
		for _, m := range c.Mounts {
			if claim, ok := byVolume[m.Name]; ok {
				if out == nil {
					out = map[MountPoint]string{}
				}
				out[MountPoint{c.Name, path.Join("/", m.Path)}] = claim
			}
		}
	}
	return out
}

func (r *reader) add(format string, args ...any) {
	const most = 8 // the first ones are enough
	if len(r.faults) < most {
		r.faults = append(r.faults, fmt.Sprintf(format, args...))
	}
}

func (r *reader) amounts(what string, from map[string]amount) engine.Amounts {
	return engine.Amounts{EphemeralStorage: r.amount(what, from, "ephemeral-storage"), Memory: r.amount(what, from, "memory")}
}

func (r *reader) amount(what string, from map[string]amount, name string) *resource.Quantity {
	a := from[name]
	if a.fault != "" {
		r.add("%s of %s %s", what, name, a.fault)
	}
	return a.q
}

// extra reads the entry of a container, or for an empty name that of the pod; nil if there is none.
// owner names either in faults.
func (r *reader) extra(owner string, entries []wireExtra, container string) *engine.Extra {
	for _, e := range entries {
		if e.Container == container {
			return &engine.Extra{
				Requests: r.amounts(owner+"'s extra request", e.Requests),
				Limits:   r.amounts(owner+"'s extra limit", e.Limits),
			}
		}
	}
	return nil
}

func (r *reader) containers(specs []wireContainer, statuses []wireContainerStatus, extra []wireExtra) []engine.Container {
	if len(specs) == 0 {
		return nil
	}
	out := make([]engine.Container, 0, len(specs))
	for i := range specs {
		s := &specs[i]
		c := engine.Container{
			Name: s.Name, Sidecar: s.RestartPolicy == "Always",
			Requests: r.amounts("container "+s.Name+"'s request", s.Resources.Requests),
			Limits:   r.amounts("container "+s.Name+"'s limit", s.Resources.Limits),
			Extra:    r.extra("container "+s.Name, extra, s.Name),
		}
		for j := range statuses {
			// The kubelet decides by the resources that it has allocated, which lag behind a resize
			// (SYN-4).
			if statuses[j].Name == s.Name {
				if q := r.amount("container "+s.Name+"'s allocation", statuses[j].AllocatedResources, "memory"); q != nil {
					c.Requests.Memory = q
				}
			}
		}
		out = append(out, c)
	}
	return out
}

// podLevel reads the pod's own resources: only cpu, memory and huge pages can be specified for a
// pod as a whole.
func (r *reader) podLevel(out *Pod, from *wireResources) {
	if from == nil {
		return
	}
	for _, list := range []map[string]amount{from.Requests, from.Limits} {
		for name := range list {
			out.PodLevel = out.PodLevel || name == "cpu" || name == "memory" || strings.HasPrefix(name, "hugepages-")
		}
	}
	out.PodLevelMemory = r.amount("the pod's request", from.Requests, "memory")
}

func (r *reader) volume(v *wireVolume) engine.Volume {
	out := engine.Volume{Name: v.Name, Kind: engine.OtherVolume}
	switch {
	case v.EmptyDir != nil:
		out.Kind = engine.EmptyDirDisk
		if v.EmptyDir.Medium != "" {
			out.Kind = engine.EmptyDirMemory
		}
		if limit := v.EmptyDir.SizeLimit; limit != nil {
			if limit.fault != "" {
				r.add("volume %s's sizeLimit %s", v.Name, limit.fault)
			}
			out.SizeLimit = limit.q
		}
	case v.ConfigMap != nil:
		out.Kind = engine.ConfigMap
	case v.GitRepo != nil:
		out.Kind = engine.GitRepo
	case v.HostPath != nil:
		out.Kind = engine.HostPath
	}
	return out
}

// diskPressure says whether the toleration tolerates node.kubernetes.io/disk-pressure:NoSchedule,
// as the scheduler would (k8s.io/api/core/v1, Toleration.ToleratesTaint).
func (t wireToleration) diskPressure() bool {
	if t.Effect != "" && t.Effect != "NoSchedule" {
		return false
	}
	switch t.Operator {
	case "Exists":
		return t.Key == "" || t.Key == DiskPressure
	case "", "Equal":
		return t.Key == DiskPressure && t.Value == ""
	}
	return false
}

// DiskPressure is the key of the taint that the node controller sets for the kubelet's condition of
// that name.
const DiskPressure = "node.kubernetes.io/disk-pressure"
