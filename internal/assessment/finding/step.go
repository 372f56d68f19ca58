package finding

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
	// Text says what it does and what that costs, or whom to ask. It is safe to print.
	Text string `json:"text"`
	Risk Risk   `json:"risk"`
	// Lasting says that it makes no room now, but keeps the disk from filling again.
	Lasting bool `json:"lasting,omitempty"`

	// Roughly says that its gain is another tool's figure.
	Roughly bool `json:"-"`
	// Grows says that its gain is new space, not freed space.
	Grows bool `json:"-"`
	// SharedBytes and SharedInodes are the part of its gain that a plain prune has too.
	SharedBytes, SharedInodes int64 `json:"-"`
}

func (s Step) sameAs(other Step) bool {
	if s.Command == "" {
		return s.Text == other.Text
	}
	return s.Command == other.Command
}
