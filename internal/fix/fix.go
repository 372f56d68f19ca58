// Package fix has the advice with which a verdict ends: the commands that give a disk most room for least risk.
package fix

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
	// Bytes and Inodes are its gain.
	Bytes  int64 `json:"bytes,omitempty"`
	Inodes int64 `json:"inodes,omitempty"`
	// Text says what it does and what that costs, or whom to ask.
	Text string `json:"text"`
	Risk Risk   `json:"risk"`
}
