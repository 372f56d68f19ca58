package handover_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/internal/daemon/handover"
)

// TestMain lets this program be its own successor.
func TestMain(m *testing.M) {
	switch os.Getenv("HANDOVER_TEST") {
	case "ready":
		in, err := handover.Inherit()
		if err != nil {
			os.Exit(3)
		}
		if f, note := in.Take("file"); f == nil || note != "1:2=3" || in.Done() != nil {
			os.Exit(3)
		}
		os.Exit(0)
	case "never":
		time.Sleep(time.Hour) //nolint:forbidigo // killed by its predecessor
	case "fails":
		os.Exit(1)
	}
	os.Exit(m.Run())
}

func start(ctx context.Context, t *testing.T, behaviour string) error {
	t.Helper()
	t.Setenv("HANDOVER_TEST", behaviour)
	file, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close() //nolint:errcheck // end of test
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	_, err = handover.Start(ctx, self, nil, []handover.File{{Name: "file", Note: "1:2=3", File: file}})
	return err
}

func TestSuccessorThatBecomesReady(t *testing.T) {
	if err := start(t.Context(), t, "ready"); err != nil {
		t.Error(err)
	}
}

// TestManyOldProcesses: while this many still answer calls, no other process takes over; a process
// that has ended, or whose PID was reused, does not count.
func TestManyOldProcesses(t *testing.T) {
	ticks, err := kubelet.Reader{}.Started(os.Getpid())
	if err != nil {
		t.Fatal(err)
	}
	self := fmt.Sprintf("%d:%d,", os.Getpid(), ticks)
	t.Setenv("CLEAVE_HANDOVER_OLD", strings.Repeat(self, handover.MostOld-1)+fmt.Sprintf("%d:%d,", os.Getpid(), ticks+1)+"4194305:7,odd")
	if err := start(t.Context(), t, "ready"); err != nil {
		t.Errorf("one less than too many: %v", err)
	}
	t.Setenv("CLEAVE_HANDOVER_OLD", strings.Repeat(self, handover.MostOld))
	if err := start(t.Context(), t, "ready"); !errors.Is(err, handover.ErrManyOld) {
		t.Errorf("too many: %v", err)
	}
}

func TestSuccessorThatEnds(t *testing.T) {
	if err := start(t.Context(), t, "fails"); err == nil || !strings.Contains(err.Error(), "ended before it was ready") {
		t.Errorf("got %v", err)
	}
}

// TestStopGoesBeforeHandover: a process that is told to stop gets no successor, neither one that is
// ready at once nor one that never is.
func TestStopGoesBeforeHandover(t *testing.T) {
	stopped, cancel := context.WithCancel(t.Context())
	cancel()
	for _, behaviour := range []string{"ready", "never"} {
		for range 20 {
			if err := start(stopped, t, behaviour); !errors.Is(err, context.Canceled) {
				t.Fatalf("%s: got %v, want %v", behaviour, err, context.Canceled)
			}
		}
	}
	for range 5 {
		soon, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		began := time.Now()
		if err := start(soon, t, "never"); err == nil {
			t.Error("a successor that is never ready has taken over")
		}
		cancel()
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("told to stop after 20 ms, it waited %s for the successor", took)
		}
	}
}

// TestLastWords: the message after the last call is read completely, nothing is read if the old
// process dies before, and waiting for a silent process can be cancelled.
func TestLastWords(t *testing.T) {
	t.Parallel()
	said, say, err := handover.Pipe("calls")
	if err != nil {
		t.Fatal(err)
	}
	long := strings.Repeat("words", 100_000) // more than a pipe holds
	wrote := make(chan error, 1)
	go func() {
		_, err := say.WriteString(long)
		wrote <- errors.Join(err, say.Close())
	}()
	if got, err := handover.Hear(t.Context(), said.File); err != nil || string(got) != long {
		t.Errorf("%d bytes, %v", len(got), err)
	}
	if err := <-wrote; err != nil {
		t.Error(err)
	}
	if said, say, err = handover.Pipe("calls"); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	heard := make(chan error, 1)
	go func() {
		_, err := handover.Hear(ctx, said.File)
		heard <- err
	}()
	cancel()
	if err := <-heard; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	if err := say.Close(); err != nil {
		t.Error(err)
	}
}
