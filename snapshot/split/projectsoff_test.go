package split

import (
	"errors"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/containerd/containerd/v2/core/snapshots"

	"github.com/cleave-cri/cleave/fsstats/quota"
	"github.com/cleave-cri/cleave/fsstats/quota/quotatest"
	"github.com/cleave-cri/cleave/lab/need"
)

// TestProjectQuotaTurnedOff: our limits go, and those of labels and of other programs stay.
func TestProjectQuotaTurnedOff(t *testing.T) {
	t.Parallel()
	need.Tools(t, "xfs_io")
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	o, _ := withProjects(t)
	ledger := quotatest.NewFake()
	o.ledger = func(*quota.FS) quota.Ledger { return ledger }
	off := o
	off.ProjectQuota = false
	const low, label = 4096, 8192
	limitOf := func(id uint32) uint64 {
		t.Helper()
		p, err := ledger.Project(id)
		must(err)
		return p.Limit.Bytes
	}
	expect := func(what string, id uint32, want uint64) {
		t.Helper()
		if got := limitOf(id); got != want {
			t.Errorf("%s has the limit %d, want %d", what, got, want)
		}
	}

	foreign, unused, outside := projectIDs.Last, projectIDs.Last-1, projectIDs.First-1
	for _, id := range []uint32{foreign, unused, outside} {
		must(ledger.SetLimit(id, quota.Limit{Bytes: low}))
	}
	must(ledger.Write(foreign, 0))
	s := initialised(t, off)
	_, upper := addContainer(t, s, 1, "")
	sh(t, "xfs_io", "-c", fmt.Sprint("chproj ", foreign), filepath.Dir(upper))
	s.retireProjects(t.Context())
	expect("an unused ID of the range, where project quota was never on,", unused, low)

	s = restarted(t, s, o)
	limited := func(n int, labels map[string]string) uint32 {
		t.Helper()
		_, errPrepare := s.Prepare(t.Context(), containerKey(n), "", snapshots.WithLabels(labels))
		l, err := s.SetLimit(t.Context(), "k8s.io", ownName(containerKey(n)), low)
		must(errPrepare, err, ledger.Write(l.Project, 0))
		return l.Project
	}
	plain, labelled := limited(2, nil), limited(3, map[string]string{snapshots.LabelSnapshotMaxSize: fmt.Sprint(label)})
	s.retireProjects(t.Context())
	expect("a layer, while project quota is on,", plain, low)

	var former formerProjects
	ledger.Fail(errors.New("input/output error"))
	if err := s.retireOnce(t.Context(), &former); err == nil || former.lifted {
		t.Errorf("while the accounts can't be read: %+v, %v", former, err)
	}
	ledger.Fail(nil)

	s = restarted(t, s, off)
	eventually(t, "the limits are lifted", func() bool { return limitOf(plain) == 0 && limitOf(labelled) == label })
	must(ledger.SetLimit(unused, quota.Limit{Bytes: low}), s.retireOnce(t.Context(), &former), s.retireOnce(t.Context(), &former))
	expect("a layer with a label", labelled, label)
	mustRemove(t, s, containerKey(3))
	ledger.Remove(labelled)
	must(s.retireOnce(t.Context(), &former))
	expect("a removed layer with a label", labelled, 0)
	expect("another program's empty project in the range", unused, low)
	if len(former.limited) > 0 {
		t.Errorf("it still watches %v", former.limited)
	}
	expect("a layer with another program's ID", foreign, low)
	expect("an ID outside the range", outside, low)
}
