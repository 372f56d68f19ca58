package reclaim_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/reclaim/reclaimtest"
)

const ofA = uidA + "/containers/app"

// aged creates an empty file that was last written some time ago.
func aged(t *testing.T, path string, age time.Duration) {
	t.Helper()
	mkdir(t, filepath.Dir(path))
	at := time.Now().Add(-age)
	if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Chtimes(path, at, at)); err != nil {
		t.Fatal(err)
	}
}

// crashLoop is a pod whose container has left messages of these ages, named by their position.
func crashLoop(t *testing.T, ages ...time.Duration) (_ *reclaim.Messages, _ *reclaimtest.Runtime, container string) {
	t.Helper()
	r := reclaimtest.NewRuntime()
	x := &reclaim.Messages{Runtime: r.Containers, Dir: t.TempDir()}
	for i, age := range ages {
		aged(t, filepath.Join(x.Dir, ofA, fmt.Sprintf("%08x", i)), age)
	}
	return x, r, r.RunContainer(uidA, "app", r.Pull("app"))
}

func sweep(t *testing.T, x *reclaim.Messages) {
	t.Helper()
	step, err := x.Plan(t.Context())
	if err == nil {
		_, err = x.Run(t.Context(), step)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestWhichMessagesStay(t *testing.T) {
	t.Parallel()
	const h = time.Hour
	for _, tc := range []struct {
		name    string
		ages    []time.Duration
		prepare func(t *testing.T, dir string, r *reclaimtest.Runtime, container string)
		want    []string
	}{
		{name: "the newest, however old", ages: []time.Duration{3 * h, h, 2 * h, 4 * h}, want: []string{"00000001"}},
		{name: "those under ten minutes", ages: []time.Duration{11 * time.Minute, 9 * time.Minute, time.Minute}, want: []string{"00000001", "00000002"}},
		{name: "those from the future, and the newest of the others", ages: []time.Duration{2 * h, h, -h}, want: []string{"00000001", "00000002"}},
		{
			name: "that of an ended container, under another name of the folder", ages: []time.Duration{3 * h, 2 * h, h}, want: []string{"00000000", "00000002"},
			prepare: func(_ *testing.T, _ string, r *reclaimtest.Runtime, container string) {
				r.MountFile(container, "/data/kubelet/pods/"+ofA+"/00000000")
				r.Exit(container)
			},
		},
		{
			name: "one that another pod has mounted", ages: []time.Duration{3 * h, 2 * h, h}, want: []string{"00000001", "00000002"},
			prepare: func(_ *testing.T, dir string, r *reclaimtest.Runtime, _ string) {
				r.MountFile(r.RunContainer(uidB, "other", r.Pull("other")), dir+"//00000001")
			},
		},
		{
			name: "what the kubelet did not create", ages: []time.Duration{3 * h, h}, want: []string{"00000001", "0000000a", "0000000b", "0000000c.bak", "ABCDEF01"},
			prepare: func(t *testing.T, dir string, _ *reclaimtest.Runtime, _ string) {
				aged(t, filepath.Join(dir, "0000000a", "00000001"), 9*h)
				link(t, "00000001", filepath.Join(dir, "0000000b"))
				aged(t, filepath.Join(dir, "0000000c.bak"), 9*h)
				aged(t, filepath.Join(dir, "ABCDEF01"), 9*h)
			},
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			x, r, container := crashLoop(t, tc.ages...)
			if tc.prepare != nil {
				tc.prepare(t, filepath.Join(x.Dir, ofA), r, container)
			}
			sweep(t, x)
			if diff := cmp.Diff(tc.want, names(t, x.Dir, ofA)); diff != "" {
				t.Errorf("left (-want +got):\n%s", diff)
			}
		})
	}
}

// The folder may be that of another runtime's kubelet, or a link to something else.
func TestMessagesOutsideTheFenceStay(t *testing.T) {
	t.Parallel()
	x, _, _ := crashLoop(t)
	elsewhere, ofB := t.TempDir(), uidB+"/containers/app"
	for i, name := range []string{"00000001", "00000002"} {
		aged(t, filepath.Join(x.Dir, ofB, name), time.Duration(1+i)*time.Hour)
		aged(t, filepath.Join(elsewhere, name), time.Duration(1+i)*time.Hour)
	}
	mkdir(t, filepath.Dir(filepath.Join(x.Dir, ofA)))
	link(t, elsewhere, filepath.Join(x.Dir, ofA))
	sweep(t, x)
	if left := len(names(t, x.Dir, ofB)) + len(names(t, elsewhere, ".")); left != 4 {
		t.Errorf("%d of 4 files are left", left)
	}
}

func TestMessagesAreCheckedAgain(t *testing.T) {
	t.Parallel()
	x, r, _ := crashLoop(t, 4*time.Hour, 3*time.Hour, 2*time.Hour, time.Hour)
	step, err := x.Plan(t.Context())
	if err != nil || len(step.Items) != 1 || step.Items[0].Note != "3 files" || len(names(t, x.Dir, ofA)) != 4 {
		t.Fatalf("the plan is %+v, %v", step, err)
	}
	r.MountFile(r.RunContainer(uidB, "other", r.Pull("other")), filepath.Join(x.Dir, ofA, "00000000"))
	if step, err = x.Run(t.Context(), step); err != nil || step.Items[0].Note != "2 files" {
		t.Fatalf("the outcome is %+v, %v", step, err)
	}
	if diff := cmp.Diff([]string{"00000000", "00000003"}, names(t, x.Dir, ofA)); diff != "" {
		t.Errorf("left (-want +got):\n%s", diff)
	}
}

func TestAPauseEndsTheDeletionOfMessages(t *testing.T) {
	t.Parallel()
	x, _, _ := crashLoop(t, 4*time.Hour, 3*time.Hour, 2*time.Hour, time.Hour)
	step, err := x.Plan(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	calls := 0
	x.Pace = func(context.Context) error {
		if calls++; calls > 1 {
			return context.Canceled
		}
		return nil
	}
	step, err = x.Run(t.Context(), step)
	if left := names(t, x.Dir, ofA); !errors.Is(err, context.Canceled) || len(left) != 3 || step.Items[0].Note != "1 file" {
		t.Errorf("left %v after %+v, %v", left, step, err)
	}
}
