package incidents

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/sim"
)

// harden turns an incident into one of the set [Hard].
func (m *maker) harden() {
	for i := range m.w.Pods {
		if m.writers[m.w.Pods[i].Spec.Name] {
			m.protect(&m.w.Pods[i])
			m.shareHostPath(i)
		}
	}
	for _, i := range m.jobs {
		p := &m.w.Pods[i]
		m.write(p, sim.Writer{To: sim.WritableLayer, BytesPerSecond: speed(int64(m.normal(gib, 1)), p.Containers[0].ExitsAfter)})
	}
	m.w.Cleave.FiguresLate, m.w.Cleave.FiguresOff = m.within(time.Second, 10*time.Second), 0.1
}

// protect may give a writer a request, a priority and a disruption budget.
func (m *maker) protect(p *sim.Pod) {
	if m.happens(0.5) {
		p.Spec.Containers[0].Requests.EphemeralStorage = resource.NewQuantity(m.amount(m.w.Container)/2, resource.BinarySI)
	}
	p.Spec.Priority = &[]int32{0, 1000, engine.SystemCritical}[m.one(50, 40, 10)]
	p.Budget = m.happens(0.3)
}

// shareHostPath may split a pod's writes to a hostPath with a second pod, in files of its own or in the
// same ones.
func (m *maker) shareHostPath(i int) {
	first := &m.w.Pods[i]
	w := &first.Containers[0].Writers[0]
	if w.Volume != "host" || m.happens(0.5) {
		return
	}
	w.BytesPerSecond, w.AtMostBytes, first.SharesHostPaths = w.BytesPerSecond/2, w.AtMostBytes/2, m.happens(0.5)
	second := *first
	second.Spec.Name, second.Containers = first.Spec.Name+"-second", slices.Clone(first.Containers)
	m.w.Pods, m.writers[second.Spec.Name] = append(m.w.Pods, second), true
}
