package view

import (
	"time"
)

// Pressure is the node's condition DiskPressure.
type Pressure struct {
	// Since is nil if the node does not have it.
	Since *time.Time `json:"since,omitempty"`
	// Unknown says that the API server has not answered.
	Unknown bool `json:"unknown,omitempty"`
}

func (p *Pressure) on() bool { return p != nil && p.Since != nil }

// addPressure names a condition that no shortage explains.
func (s Status) addPressure(out *Lines, now time.Time) {
	switch {
	case s.Pressure == nil, s.Assessment.Evicting():
	case s.Pressure.Unknown:
		out.add("NODE", "whether it has DiskPressure is unknown: the API server has not answered")
	case s.Pressure.on():
		out.addf("NODE", "has DiskPressure since %s: it takes almost no new pods. The kubelet keeps that for some minutes after a shortage; a cleave that evicts reports it for some seconds", clock(*s.Pressure.Since, now))
	}
}
