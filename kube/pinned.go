package kube

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

type wireAffinity struct {
	Node struct {
		Required corev1.NodeSelector `json:"requiredDuringSchedulingIgnoredDuringExecution"`
	} `json:"nodeAffinity"`
}

// wireManager is an entry of managedFields: which of two fields one client has set.
type wireManager struct {
	Fields struct {
		Metadata struct {
			GenerateName *struct{} `json:"f:generateName"`
		} `json:"f:metadata"`
		Spec struct {
			NodeName *struct{} `json:"f:nodeName"`
		} `json:"f:spec"`
	} `json:"fieldsV1"`
}

// pinned is for [Pod.Pinned].
func (p *wirePod) pinned() bool {
	if o := p.Metadata.controller(); o != nil && o.Kind == "DaemonSet" || p.Spec.NodeSelector.Hostname != "" {
		return true
	}
	// Every pod here has a nodeName. It is the template's if the client that made the pod from one has set it.
	fromTemplate := func(m wireManager) bool {
		return m.Fields.Metadata.GenerateName != nil && m.Fields.Spec.NodeName != nil
	}
	if slices.ContainsFunc(p.Metadata.Managers, fromTemplate) {
		return true
	}
	nodes := map[string]bool{}
	for _, term := range p.Spec.Affinity.Node.Required.NodeSelectorTerms { // any of them may match
		all := slices.Concat(term.MatchExpressions, term.MatchFields)
		i := slices.IndexFunc(all, func(r corev1.NodeSelectorRequirement) bool {
			return (r.Key == corev1.LabelHostname || r.Key == metav1.ObjectNameField) && r.Operator == corev1.NodeSelectorOpIn && len(r.Values) == 1
		})
		if i < 0 {
			return false
		}
		nodes[all[i].Values[0]] = true
	}
	return len(nodes) == 1
}
