// Package history keeps the last seven days of a node's filesystems in one preallocated file, and
// says what grew in them.
package history

import (
	"cmp"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/explain"
)

// History is what is known of a period, the oldest first.
type History struct {
	Samples []Sample
	// Events are deletions, evictions and starts of processes.
	Events []explain.Event
}

// Of returns the samples of one filesystem.
func (h History) Of(id string) []Sample {
	return slices.DeleteFunc(slices.Clone(h.Samples), func(s Sample) bool { return s.ID != id })
}

// Amount is space and inodes. It is negative in a difference.
type Amount struct {
	Bytes  int64 `json:"bytes"`
	Inodes int64 `json:"inodes"`
}

// Plus returns the sum.
func (a Amount) Plus(b Amount) Amount { return Amount{a.Bytes + b.Bytes, a.Inodes + b.Inodes} }

// Minus returns the difference.
func (a Amount) Minus(b Amount) Amount { return Amount{a.Bytes - b.Bytes, a.Inodes - b.Inodes} }

// Share adds the shares that space and inodes have of a capacity. It ranks by both at once.
func (a Amount) Share(capacity Amount) (share float64) {
	if capacity.Bytes > 0 {
		share += float64(a.Bytes) / float64(capacity.Bytes)
	}
	if capacity.Inodes > 0 {
		share += float64(a.Inodes) / float64(capacity.Inodes)
	}
	return share
}

// MostlyInodes says that it is a larger share of the inodes than of the space, whatever its signs.
func (a Amount) MostlyInodes(capacity Amount) bool {
	return Amount{Inodes: max(a.Inodes, -a.Inodes)}.Share(capacity) > Amount{Bytes: max(a.Bytes, -a.Bytes)}.Share(capacity)
}

// Part is what an owner or a kind of data uses.
type Part struct {
	Name string `json:"name"`
	Amount
}

// Threshold is how much has to be available; 0 where there is no threshold.
type Threshold struct {
	// By is "cleave" or "the kubelet".
	By string `json:"by"`
	Amount
}

// Sample is one filesystem at one moment.
type Sample struct {
	At time.Time `json:"at"`
	// ID is the filesystem's first role, such as nodefs: device numbers change with a reboot.
	ID string `json:"id"`
	// Name is its device, for people.
	Name  string   `json:"name"`
	Roles []string `json:"roles"`
	// Capacity has no inodes if the filesystem does not limit them.
	Capacity   Amount      `json:"capacity"`
	Used       Amount      `json:"used"`
	Available  Amount      `json:"available"`
	Thresholds []Threshold `json:"thresholds,omitempty"`
	// Kinds and Owners each divide Used. Both are empty while they are not measured.
	Kinds  []Part `json:"kinds,omitempty"`
	Owners []Part `json:"owners,omitempty"`
	// Unlisted is the most that an owner has which is not in Owners.
	Unlisted Amount `json:"unlisted,omitzero"`
	// Step is the period of which this is the fullest moment; 0 if it is not from the file.
	Step time.Duration `json:"-"`
}

// Fuller says whether s stands better for a period than o: one with owners does, then the fuller.
func (s Sample) Fuller(o Sample) bool {
	if (len(s.Owners) == 0) != (len(o.Owners) == 0) {
		return len(s.Owners) > 0
	}
	return cmp.Or(cmp.Compare(s.full(), o.full()), cmp.Compare(s.Used.Share(s.Capacity), o.Used.Share(o.Capacity))) > 0
}

// full is the used share of space or of inodes, whichever is higher.
func (s Sample) full() float64 {
	return max(Amount{Bytes: s.Used.Bytes}.Share(s.Capacity), Amount{Inodes: s.Used.Inodes}.Share(s.Capacity))
}

// KeptOwners is how many owners of a filesystem the file keeps.
const KeptOwners = 20

// Largest returns the sample with its n largest owners.
func (s Sample) Largest(n int) Sample {
	all := slices.SortedFunc(slices.Values(s.Owners), func(a, b Part) int {
		return cmp.Or(cmp.Compare(b.Share(s.Capacity), a.Share(s.Capacity)), cmp.Compare(a.Name, b.Name))
	})
	n = min(n, len(all))
	for _, p := range all[n:] {
		s.Unlisted = Amount{max(s.Unlisted.Bytes, p.Bytes), max(s.Unlisted.Inodes, p.Inodes)}
	}
	s.Owners = slices.Clone(all[:n])
	return s
}

// Sum adds up the parts that have the same name.
func Sum(parts []Part) (out []Part) {
	at := make(map[string]int, len(parts))
	for _, p := range parts {
		if i, there := at[p.Name]; there {
			out[i].Amount = out[i].Plus(p.Amount)
			continue
		}
		at[p.Name] = len(out)
		out = append(out, p)
	}
	return out
}

// Find returns the amount of the part that has a name.
func Find(parts []Part, name string) (_ Amount, ok bool) {
	for _, p := range parts {
		if p.Name == name {
			return p.Amount, true
		}
	}
	return Amount{}, false
}
