package checks

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/internal/garbage/plan"
	"github.com/cleave-cri/cleave/internal/garbage/reclaimer"
	"github.com/cleave-cri/cleave/reclaim/hostfiles"
)

func TestSuggestedHostFilesCanBePasted(t *testing.T) {
	t.Parallel()
	want := config.HostFiles{Pattern: "/var/log/*.[0-9]", MinAge: 24 * time.Hour}
	r := judgeHostFiles(0, nil, []hostfiles.Suggestion{{Pattern: hostfiles.Pattern{Path: want.Pattern, MinAge: want.MinAge}, Bytes: 3 << 30}})
	_, entry, _ := strings.Cut(r.Reason, "could free 3.0Gi with ")
	c, err := config.Parse("", []byte("version: 1\nreclaim: {enabled: true, hostFiles: ["+entry+"]}"))
	if diff := cmp.Diff([]config.HostFiles{want}, c.Reclaim.HostFiles); err != nil || diff != "" || r.Level != doctor.Pass {
		t.Errorf("%+v: %v (-want +got):\n%s", r, err, diff)
	}
}

func TestDoctorSaysWhatTheUnitLacks(t *testing.T) {
	t.Parallel()
	for err, want := range map[error]string{
		syscall.EROFS: "if the disk is writable, run `cleave install --yes`", syscall.EACCES: "run `cleave install --yes`", syscall.ENOENT: "if it exists, run `cleave install --yes`",
	} {
		s := plan.Skipped{Pattern: "/var/tmp/cores/*", Reason: err.Error(), Remedy: reclaimer.HostFilesRemedy("/var/tmp/cores", err)}
		r := judgeHostFiles(1, []plan.Skipped{s, s}, nil) // each role of a disk has it
		if r.Level != doctor.Warn || strings.Count(r.Reason, s.Pattern) != 1 || strings.Count(r.Remedy, want) != 1 {
			t.Errorf("%v: %+v, want %q", err, r, want)
		}
	}
}
