package view

import (
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/history"
)

// Samples are the filesystems of a status as the archive has them, to be shown beside it. One that does not answer is
// left out: its figures are old.
func (s Status) Samples(now time.Time) (out []history.Sample) {
	for _, f := range s.Filesystems {
		if !f.Stuck {
			out = append(out, s.Sample(f, now))
		}
	}
	return out
}

// Sample is one of them.
func (s Status) Sample(f FilesystemStatus, now time.Time) history.Sample {
	out := f.Sample(s.Holders, now).ByName()
	out.Thresholds = s.Assessment.Thresholds(f.Device.String(), s.Reclaims())
	return out
}
