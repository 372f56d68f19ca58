package detect

import (
	"cmp"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// NotReady is a node whose condition Ready is not true.
const NotReady finding.Kind = "not-ready"

// DiskPressure is the node's condition of that name, when no shortage explains it or when it is unknown.
const DiskPressure finding.Kind = "disk-pressure"

// StorageBroken is a node whose cleave has set [BrokenCondition].
const StorageBroken finding.Kind = "storage-broken"

// BrokenCondition is the node's condition for findings that prove broken storage.
const BrokenCondition corev1.NodeConditionType = "CleaveStorageBroken"

func storageBroken(facts Facts) []finding.Finding {
	message := facts.Conditions.StorageBroken
	if message == "" {
		return nil
	}
	return []finding.Finding{stop("BROKEN", quote(strings.TrimPrefix(message, noPodStarts)))}
}

func notReady(facts Facts) []finding.Finding {
	message := facts.Conditions.NotReady
	if message == "" {
		return nil
	}
	why := "the node is NotReady: "
	if strings.Contains(message, "NetworkReady=false") && !strings.Contains(message, "container runtime is down") {
		why = "the network is not ready, which is no matter of storage: "
	}
	return []finding.Finding{stop("NotReady", why+quote(message))}
}

func diskPressure(facts Facts) []finding.Finding {
	since := facts.Conditions.DiskPressureSince
	f := finding.Finding{Severity: finding.Info, Label: "NODE"}
	switch {
	case facts.Disks.Evicting():
		return nil
	case facts.Conditions.Unknown:
		f.Summary = "whether it has DiskPressure is unknown: the API server has not answered"
	case since != nil:
		f.Severity = finding.Error
		f.Headline = "No disk is short, but new pods can't start yet."
		f.Summary = "has DiskPressure since " + termtext.Clock(*since, facts.Now) + ": it takes almost no new pods. " + whoReports(facts.Conditions.PressureByCleave)
	default:
		return nil
	}
	return []finding.Finding{f}
}

func whoReports(byCleave string) string {
	if byCleave == "" {
		return "The kubelet keeps that for some minutes after a shortage"
	}
	return "cleave has set that: " + quote(byCleave) + ". `cleave timeline` names the pod"
}

// NotReadyMessage is [Conditions.NotReady] of a node.
func NotReadyMessage(node *corev1.Node) string {
	for _, c := range node.Status.Conditions {
		if c.Type == corev1.NodeReady && c.Status != corev1.ConditionTrue {
			return cmp.Or(c.Message, c.Reason, string(c.Status))
		}
	}
	return ""
}

// StorageBrokenMessage is [Conditions.StorageBroken] of a node.
func StorageBrokenMessage(node *corev1.Node) string {
	for _, c := range node.Status.Conditions {
		if c.Type == BrokenCondition && c.Status == corev1.ConditionTrue {
			return c.Message
		}
	}
	return ""
}
