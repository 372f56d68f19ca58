package detect

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// LostContainers are containers that run, and that containerd no longer lists: the kubelet starts them a second time.
const LostContainers finding.Kind = "lost-containers"

func lostContainers(facts Facts) []finding.Finding {
	runtime := facts.Health.Runtime
	lost := slices.DeleteFunc(slices.Clone(runtime.Lost), func(c LostContainer) bool { return c.Listed })
	if len(lost) == 0 {
		return foundAgain(runtime.Lost)
	}
	var names, doubles []string
	for _, c := range lost {
		names = append(names, termtext.Name(cmp.Or(c.Name, c.ID)))
		if c.Replaced {
			doubles = append(doubles, c.ID)
		}
	}
	f := finding.Finding{Severity: finding.Critical, Label: "BROKEN", State: "LOST CONTAINERS"}
	f.Summary = "containerd does not list " + termtext.Count(len(names), "running container") + ", so pods run twice or can't start: " + firstFew(names)
	restart := "systemctl restart " + cmp.Or(runtime.Unit, "containerd")
	switch {
	case len(doubles) > 0:
		ids := strings.Join(doubles, " ")
		f.Evidence = []string{"the kubelet has made " + strconv.Itoa(len(doubles)) + " of them anew, and containerd may refuse to start while it has both"}
		f.Steps = []finding.Step{{
			Command: "ctr -n k8s.io tasks delete --force " + ids + "; ctr -n k8s.io containers delete " + ids, Risk: finding.Disruptive,
			Text: "ends the older copies, and deletes the files in them; then look again",
		}}
	case facts.anyFull():
		f.Steps = []finding.Step{{
			Command: "systemctl stop kubelet", Risk: finding.Safe,
			Text: "keeps it from starting them again. Then free space, as below, and run `" + restart + " && systemctl start kubelet`",
		}}
	default:
		f.Steps = []finding.Step{{
			Command: restart, Risk: finding.Safe,
			Text: "makes it load them again. If they stay lost, drain the node and reboot it",
		}}
	}
	return []finding.Finding{f}
}

// foundAgain is for containers that containerd lists again beside their successors. The kubelet looks only at the newer ones.
func foundAgain(containers []LostContainer) []finding.Finding {
	if len(containers) == 0 {
		return nil
	}
	var names, ids []string
	for _, c := range containers {
		names = append(names, termtext.Name(c.Name))
		ids = append(ids, c.ID)
	}
	return []finding.Finding{{
		Severity: finding.Critical, Label: "BROKEN", State: "LOST CONTAINERS",
		Summary: "containers that containerd had lost for a while run twice: " + firstFew(names),
		Steps:   []finding.Step{{Command: "crictl stop " + strings.Join(ids, " "), Risk: finding.Disruptive, Text: "ends the older copies; the kubelet then deletes their files"}},
	}}
}
