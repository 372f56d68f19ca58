package decisions

import (
	"fmt"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/report"
)

// EvictedEvents tell a pod's owner of its eviction: on the pod, and on its controllers, which outlive
// it.
func EvictedEvents(p *kube.Pod, starved engine.Resource, node, note string) []report.Event {
	out := []report.Event{{Reason: report.Evicted, Warning: true, On: report.Pod(p.Namespace, p.Name, p.UID), Note: note, Starved: string(starved)}}
	for _, c := range p.Controllers {
		on := &report.Object{APIVersion: c.APIVersion, Kind: c.Kind, Namespace: p.Namespace, Name: c.Name, UID: c.UID}
		out = append(out, report.Event{Reason: report.Evicted, Warning: true, On: on, About: p.UID, Note: fmt.Sprintf("Pod %s on node %s: %s", p.Name, node, note)})
	}
	return out
}

// RemovedEvent reports removed images, with exact bytes; nil if none were removed.
func RemovedEvent(step record.Step) *report.Event {
	var images int
	var expected, actual int64
	known := true
	for _, i := range step.Items {
		if i.ActualBytes == nil {
			continue
		}
		images++
		actual += i.FreedBytes()
		if i.ExpectedBytes == nil {
			known = false
			continue
		}
		expected += *i.ExpectedBytes
	}
	if images == 0 {
		return nil
	}
	note := fmt.Sprintf("Deleted %s: %s freed (%d bytes", termtext.Count(images, "image"), termtext.Bytes(clamp.Uint64(actual)), actual)
	if known {
		note += fmt.Sprintf("; %d expected", expected)
	}
	return &report.Event{Reason: report.ImagesRemoved, Note: note + ")."}
}

// LostImage is the event for the deletion of an image that can't be pulled again.
func LostImage(at time.Time, name string) explain.Event {
	return explain.Event{At: at, What: explain.Lost, Text: "image " + name + " was deleted, and can't be pulled again"}
}
