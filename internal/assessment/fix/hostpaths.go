package fix

import (
	"cmp"
	"slices"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/known"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/kube"
)

// HostPath is a folder that the pods of only one workload may write to, by their specifications. That outlasts their
// containers, but is no proof that they have written it.
type HostPath struct {
	// Path is the host's, At the container's.
	Path      string `json:"path"`
	At        string `json:"at"`
	Namespace string `json:"namespace"`
	Pod       string `json:"pod"`
	Container string `json:"container"`
	// Owner is the pod's topmost controller, or the pod.
	Owner string `json:"owner"`
	Phase string `json:"phase,omitempty"`
}

// HostPathOf is the one that has a path in it, with a running pod if there is one. shared says that a folder is also the system's.
func HostPathOf(path string, pods []*kube.Pod, shared func(string) bool) (found HostPath, ok bool) {
	for _, p := range pods {
		i := slices.IndexFunc(p.HostPaths, func(h kube.HostPath) bool { return fsstats.Within(path, h.Path) && !shared(h.Path) })
		if i < 0 {
			continue
		}
		h, owner := p.HostPaths[i], cmp.Or(ownerOf(p), "pod "+p.String())
		if ok && owner != found.Owner {
			return HostPath{}, false
		}
		if found.Phase != "Running" {
			found, ok = HostPath{h.Path, h.At.Path, p.Namespace, p.Name, h.At.Container, owner, p.Phase}, true
		}
	}
	return found, ok
}

// Ended says that its pod has.
func (h HostPath) Ended() bool { return h.Phase == "Succeeded" || h.Phase == "Failed" }

// Advice says how to shrink it. data is what is known of its files, and amount their size in words.
func (h HostPath) Advice(data known.Data, amount string) (command, text string) {
	prune, loses := data.Prune()
	switch owner := termtext.Name(h.Owner); {
	case prune == "":
		return "", "ask the owner of " + owner + " what may go of the " + amount + " in its hostPath " + termtext.Name(h.Path) + "; the data outlasts the pod"
	case h.Phase != "Running":
		return "", owner + " is down, and can't run `" + prune + "`. Emptying all of " + termtext.Name(data.Root) + " while nothing uses it frees " + amount + "; its images, volumes and cache are lost"
	}
	return "kubectl exec -it " + shell.Quote(h.Pod) + " -n " + shell.Quote(h.Namespace) + " -c " + shell.Quote(h.Container) + " -- " + prune, "deletes " + loses + " in " + termtext.Name(data.Root)
}
