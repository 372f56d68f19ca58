package evict

import (
	"fmt"
	"time"

	"github.com/cleave-cri/cleave/agent/evict/pressure"
	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/proxy/admission"
)

// admissionMaxAge is how old a pass may be for containers to be refused by it: passes are at most
// 10 s apart.
const admissionMaxAge = time.Minute

// Hold has the proxy hold calls: those that name images, whose locks these are; and, where that is
// configured, those that start new pods of owners whose pods were evicted, containers of a pod that
// is being evicted, or containers while a disk is full. In mode crio the kubelet sees full disks and
// refuses pods itself.
func (d *Evictor) Hold(c *proxy.Config) {
	if c.Holds == nil {
		c.Holds = map[string]proxy.HoldFunc{}
	}
	for method, hold := range d.names.Holds() {
		c.Holds[method] = hold
	}
	d.pulls.hold(c)
	var holds []map[string]admission.Hold
	if evictsByAPI(d.cfg) {
		holds = append(holds, admission.Pods(d.refusesPod), admission.Containers(d.runtime.refusesRestart))
	}
	if d.cfg.Kube.Admission && d.cfg.Mode == config.ModeCRI {
		holds = append(holds, admission.Containers(d.refusesContainer))
	}
	for _, more := range holds {
		for method, hold := range more {
			if before := c.Holds[method]; before != nil {
				hold = proxy.ChainHolds(before, hold)
			}
			c.Holds[method] = hold
		}
	}
}

// passed receives the record of a finished pass.
func (d *Evictor) passed(r record.Record) {
	now := d.loop.Status()
	p := d.book.Passed(r, now.Leaving)
	d.pressure.Store(&p)
	d.decidedBy.Store(&r.Config)
	if c := d.cluster.Load(); c != nil {
		c.reporter.update(p)
	}
	if d.shadow != nil {
		if now.Held != "" {
			r.Decision.Victim = nil // it would not have been evicted
		}
		d.shadow.Decided(r)
	}
}

// refusesContainer decides for the admission interceptor.
func (d *Evictor) refusesContainer(pod admission.Pod) string {
	p := d.pressure.Load()
	if p == nil || len(p.Hard()) == 0 {
		return ""
	}
	c := d.cluster.Load()
	if c == nil {
		return "" // it is not known which pods may be refused
	}
	return noContainer(*p, c.view(), pod, time.Now())
}

// noContainer says why a pod may not create containers, empty if it may, also if it is not certain
// that this pod may be refused.
func noContainer(p pressure.State, view kube.View, pod admission.Pod, now time.Time) string {
	hard := p.Hard()
	if len(hard) == 0 || now.Sub(p.At) > admissionMaxAge {
		return ""
	}
	known, ok := view.Pod(pod.UID, pod.Namespace, pod.Name)
	if !ok || known.Age(now) > podsMaxAge || known.Pod.Protected() != "" || known.Pod.ToleratesDiskPressure || view.StaticName(pod.Namespace, pod.Name) {
		return ""
	}
	return fmt.Sprintf("%s is full, so no container is made for pod %s/%s, which does not tolerate %s: %s", hard[0].Role, pod.Namespace, pod.Name, kube.DiskPressure, hard[0].Text)
}
