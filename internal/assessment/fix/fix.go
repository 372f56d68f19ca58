// Package fix has the advice with which a verdict ends: the commands that give a disk most room for least risk. It is
// pure; package survey finds its figures.
package fix

import (
	"fmt"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Risk orders steps.
type Risk string

// The risks, the least first.
const (
	// Safe loses nothing.
	Safe Risk = "safe"
	// Lossy loses data that nothing uses, such as old logs.
	Lossy Risk = "lossy"
	// Disruptive ends a workload.
	Disruptive Risk = "disruptive"
	// Ask frees nothing by itself: a person has to decide.
	Ask Risk = "ask"
)

// Step is one line of FIX.
type Step struct {
	// Device is the filesystem that it is for.
	Device string `json:"device"`
	// Command can be run in a shell as it stands; it is empty if there is none.
	Command string `json:"command,omitempty"`
	// Bytes and Inodes are its gain, or with [Ask] the amount in question.
	Bytes  int64 `json:"bytes,omitempty"`
	Inodes int64 `json:"inodes,omitempty"`
	// Text says what it does and what that costs, or whom to ask. It is safe to print. [Disk.Rank] puts the gain before it.
	Text string `json:"text"`
	Risk Risk   `json:"risk"`
	// Lasting says that it makes no room now, but keeps the disk from filling again.
	Lasting bool `json:"lasting,omitempty"`

	// Roughly says that its gain is another tool's figure.
	Roughly bool `json:"-"`
	// Grows says that its gain is new space, not freed space.
	Grows bool `json:"-"`
	// shared is the part of its gain that a plain prune has too.
	shared Amount
}

// Amount is space and inodes.
type Amount struct {
	Bytes  int64 `json:"bytes"`
	Inodes int64 `json:"inodes"`
}

// Plus is the sum.
func (a Amount) Plus(b Amount) Amount { return Amount{a.Bytes + b.Bytes, a.Inodes + b.Inodes} }

// Minus is what is left without b.
func (a Amount) Minus(b Amount) Amount { return Amount{a.Bytes - b.Bytes, a.Inodes - b.Inodes} }

// Disk is a filesystem that is short or nearly full.
type Disk struct {
	Device string
	// Name is set if the advice is about several disks.
	Name string
	// Inodes says that the figures below are inodes, not bytes.
	Inodes              bool
	Available, Capacity int64
	// Enough is how much should be available afterwards.
	Enough int64
	// ReserveBytes is how much may have to be freed before any is available.
	ReserveBytes int64
	// Short says that it is below its threshold. No workload is ended for another disk.
	Short bool
}

// Of picks the figure that the disk lacks.
func (d Disk) Of(a Amount) int64 {
	if d.Inodes {
		return a.Inodes
	}
	return a.Bytes
}

// Format words that figure.
func (d Disk) Format(a Amount) string {
	text := termtext.Bytes(uint64(max(a.Bytes, 0)))
	if d.Inodes {
		text = fmt.Sprint(a.Inodes, " inodes")
	}
	if d.Name != "" {
		text += " on " + d.Name
	}
	return text
}
