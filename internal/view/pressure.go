package view

import (
	"time"
)

// Pressure has the node's conditions DiskPressure and Ready.
type Pressure struct {
	// Since is nil if the node does not have DiskPressure.
	Since *time.Time `json:"since,omitempty"`
	// ByCleave is why cleave has set it; empty if the kubelet has.
	ByCleave string `json:"byCleave,omitempty"`
	// Unknown says that the API server has not answered.
	Unknown bool `json:"unknown,omitempty"`
	// NotReady is the message of the condition Ready, if that is not true.
	NotReady string `json:"notReady,omitempty"`
}

func (p *Pressure) on() bool { return p != nil && p.Since != nil }
