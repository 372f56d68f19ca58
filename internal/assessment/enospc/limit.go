package enospc

// Limit is a limit of the kernel that is used up, or nearly so.
type Limit struct {
	Resource Resource `json:"resource"`
	Sysctl   string   `json:"sysctl"`
	// User is the ID of the user that has reached it; nil if it is not a limit per user.
	User *uint64 `json:"user,omitempty"`
	Used int64   `json:"used"`
	Max  int64   `json:"max"`
	// Holder has Held of it, which is more than any other has; empty if that is not known.
	Holder string `json:"holder,omitempty"`
	Held   int64  `json:"held,omitempty"`
}

// UsedUp says that calls fail, or are about to.
func (l Limit) UsedUp() bool { return l.Used >= l.Max-l.Max/100 }
