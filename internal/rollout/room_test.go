package rollout

import (
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"time"
)

func TestOnlyACopyNeedsRoom(t *testing.T) {
	t.Parallel()
	f, full := newFake(t), errors.New("no room")
	for _, step := range []struct {
		program, config    string
		uninstall, blocked bool
		early, late        error
		want               string
	}{
		{program: "v1", early: full, blocked: true},
		{program: "v1", early: full, uninstall: true},
		{program: "v1", want: "take, install v1, free"},
		{program: "v2", early: full, blocked: true},
		{program: "v2", early: full, uninstall: true, blocked: true},
		{program: "v2", late: full, blocked: true, want: "take, free"},
		{program: "v1", config: "log: {level: debug}\n", early: full, late: full, want: "take, upgrade v1, free"},
		{program: "v2", want: "take, upgrade v2, free"},
		{program: "v2", config: "log: {level: debug}\n", want: "take, upgrade v2, free"},
		{program: "v3", early: full, late: full, blocked: true},
		{program: "v1", early: full, late: full, want: "take, upgrade v1, free"}, // a rollback
		{program: "v3", want: "take, upgrade v3, free"},
		{program: "v2", early: full, late: full, blocked: true}, // that is two steps back
		{program: "v3", early: full, late: full, uninstall: true, want: "take, uninstall, free"},
	} {
		f.config, f.noRoom, f.noRoomLater = step.config, step.early, step.late
		if did, err := f.pod(t.Context(), step.program, Spec{Uninstall: step.uninstall}); did != step.want || (err != nil) != step.blocked {
			t.Fatalf("%+v: did %q, %v", step, did, err)
		}
		if _, err := os.Stat(filepath.Join(f.dir, next)); !errors.Is(err, os.ErrNotExist) {
			t.Fatalf("%+v: files are staged: %v", step, err)
		}
	}
}

// The earlier pod has ended between taking the lease and recording its attempt.
func TestALeaseThatWasNeverUsedComesFree(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		program string
		noRoom  error
		stopped bool
		want    string
	}{
		"its successor has no room":       {program: "v3", noRoom: errors.New("no room"), want: "free"},
		"its successor has nothing to do": {program: "v1", want: "free"},
		"its successor goes on":           {program: "v2", want: "free, take, upgrade v2, free"},
		"the lease has a failure":         {program: "v1", stopped: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFake(t)
			_, err := f.pod(t.Context(), "v1", Spec{})
			if err := errors.Join(err, f.newPod(t.Context(), "v2", Spec{}).stage(t.Context())); err != nil {
				t.Fatal(err)
			}
			f.noRoom, f.stopped = tc.noRoom, tc.stopped
			if did, err := f.pod(t.Context(), tc.program, Spec{}); did != tc.want || hasVersion(f.dir, next) {
				t.Errorf("did %q, %v; want %q, and no staged files", did, err, tc.want)
			}
		})
	}
}

func TestReadRoom(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name               string
		output             io.Reader
		refused, unchecked bool
	}{
		{"room", strings.NewReader("a warning\n" + hasRoom + "\n"), false, false},
		{"no room", strings.NewReader("a warning\n" + noRoom + "free 5Mi\n"), true, false},
		{"it hangs", iotest.ErrReader(os.ErrDeadlineExceeded), true, false},
		{"it may not run", strings.NewReader("env: /proc/self/fd/0: Permission denied\n"), false, true},
		{"it is killed", strings.NewReader(""), false, true},
	} {
		if err := readRoom(tc.output); errors.Is(err, errUnchecked) != tc.unchecked || (err != nil) != (tc.refused || tc.unchecked) {
			t.Errorf("%s: %v", tc.name, err)
		}
	}
}

// A systemd that hangs may do so because its disk is full, so nothing is copied. A node without one has to be found unfit.
func TestRoomWithoutAnAnswerFromSystemd(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "s")
	if err := askForRoom(t.Context(), socket, nil, false, false, roomWithin); !errors.Is(err, errUnchecked) {
		t.Errorf("without systemd: got %v, want the check to be skipped", err)
	}
	silent, err := new(net.ListenConfig).Listen(t.Context(), "unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close() //nolint:errcheck // it has accepted nothing
	if err := askForRoom(t.Context(), socket, nil, false, false, 100*time.Millisecond); err == nil || errors.Is(err, errUnchecked) {
		t.Errorf("systemd hangs: got %v, want a refusal", err)
	}
}
