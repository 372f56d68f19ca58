// Package fix has the advice with which a verdict ends: the commands that give a disk most room for least risk. It is
// pure; package survey finds its figures.
package fix

import (
	"fmt"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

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
