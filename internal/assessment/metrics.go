package assessment

import (
	"time"

	"github.com/cleave-cri/cleave/web"
)

// Metrics are assessments and holds as the values of metrics.
func Metrics(disks []Disk, holds []Hold, now time.Time) (assessed []web.Assessment, held []web.Hold) {
	for _, d := range disks {
		share := func(n int64) float64 { return float64(n) / float64(max(d.Capacity, 1)) }
		a := web.Assessment{Signal: string(d.Signal), RoomRatio: share(d.Available - d.Line), LeftSeconds: d.LeftSeconds}
		for _, c := range d.Causes {
			a.Causes = append(a.Causes, web.Cause{
				Kind: string(c.Kind), Namespace: c.Pod.Namespace, Pod: c.Pod.Name, UID: c.Pod.UID, Protection: string(c.Protection), Ratio: share(c.Grown),
			})
		}
		assessed = append(assessed, a)
	}
	for _, h := range holds {
		held = append(held, web.Hold{Namespace: h.Pod.Namespace, Pod: h.Pod.Name, UID: h.Pod.UID, LeftSeconds: max(0, h.Until.Sub(now).Seconds())})
	}
	return assessed, held
}
