package decisions

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/record"
)

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

// change changes a pass, in which shop/db has written 4 GiB and left 9 on a disk whose line is at 10.
type change func(*record.Record, *engine.Assessment)

func pass(changes ...change) control.Report {
	r := record.Record{Input: engine.Input{Now: noon, Pods: []engine.Pod{{UID: "u", Namespace: "shop", Name: "db"}}}}
	a := engine.Assessment{
		Threshold: engine.Threshold{Signal: engine.NodeFSAvailable, Value: engine.Value{Share: 0.1}}, Line: 10 << 30, Available: 9 << 30, Capacity: 100 << 30,
		Causes: []engine.Grower{{Kind: engine.PodGrower, UID: "u", Grown: 4 << 30, Since: noon.Add(-20 * time.Minute)}},
		Victim: &engine.Eviction{UID: "u", Namespace: "shop", Name: "db"},
	}
	for _, c := range changes {
		c(&r, &a)
	}
	r.Decision.Disks = []engine.Assessment{a}
	return control.Report{Record: r}
}

func noVictim(rule string) change {
	return func(_ *record.Record, a *engine.Assessment) { a.Victim, a.NoVictim = nil, rule }
}

func barred(rule string, why engine.Bound) change {
	return func(_ *record.Record, a *engine.Assessment) {
		a.Victim, a.NoVictim, a.Causes[0].Protection, a.Barred = nil, rule, why, []engine.Bar{{UID: "u", Why: why, Went: 4, Until: noon.Add(time.Hour)}}
	}
}

func above(roomGiB, mibPerSecond int64) change {
	return func(_ *record.Record, a *engine.Assessment) {
		a.Available, a.Rate, a.Causes[0].Rate = a.Line+roomGiB<<30, mibPerSecond<<20, mibPerSecond<<20
	}
}

func newEvents(evict bool) *Events {
	return &Events{Settings: control.Settings{Evict: evict}, Describe: func(engine.Signal, int64, bool) (string, string) { return "DISK.", "backup.service" }}
}

func TestEvents(t *testing.T) {
	t.Parallel()
	const short, none, warned = "DiskThresholdMet: DISK. Largest: backup.service.", "DiskEvictionHeld: No pod is evicted: ", "DiskFilledByPod: shop/db grew by 4.0Gi in the last 20 min"
	protected := barred("Protected", engine.HigherPriority)
	for name, tc := range map[string]struct {
		pass control.Report
		want []string
	}{
		"a pod goes":          {pass(), []string{short}},
		"a pod would go":      {pass(), []string{short, none + "cleave only reports; it would evict a pod, which `cleave status` names. DISK."}},
		"the host":            {pass(noVictim("HoldFire")), []string{short, none + "most of the growth belongs to no pod. "}},
		"cleave's own line":   {pass(noVictim("OnlyWhoHelps"), func(r *record.Record, a *engine.Assessment) { r.Decision.Outcome, a.Own = engine.Calm, true }), []string{short, none + "none of the running pods is known"}},
		"writes are measured": {pass(noVictim(engine.Measuring)), []string{short}},
		"space is on its way": {pass(noVictim("AwaitFreed")), []string{short}},
		"images were enough":  {pass(noVictim("HoldFire"), func(r *record.Record, _ *engine.Assessment) { r.Verdict = &record.Verdict{Resolved: true} }), []string{short}},
		"it is ending":        {pass(protected, func(r *record.Record, _ *engine.Assessment) { r.State.Gone = []engine.Departure{{UID: "u", At: noon}} }), []string{short}},
		"it has ended, and its files are still there": {pass(noVictim("OnlyWhoHelps"), func(r *record.Record, a *engine.Assessment) {
			r.Input.Pods, a.Causes, r.State.Gone = nil, nil, []engine.Departure{{UID: "u", At: noon}}
		}), []string{short}},
		"too many went": {pass(barred("BreakStorms", engine.OwnerPerHour)), []string{
			short, none + "the pod's owner has reached its limit of evictions in an hour. ", warned,
		}},
		"spared by the configuration": {pass(barred("Protected", engine.SparedData)), []string{
			short, none + "the pod that has caused the shortage may not be evicted. ", warned + "; it is spared: reclaim.spare",
		}},
		"protected and fast": {pass(protected, above(30, 100)), []string{
			warned + ", now by 100.0Mi a second; it is spared: its priority is higher than that of other pods. At this rate the disk reaches its eviction threshold in 5 min.",
		}},
		"protected, slow and near": {pass(protected, above(10, 1)), []string{warned}},
		"protected, slow and far":  {pass(protected, above(30, 1)), nil},
		"protected, has stopped":   {pass(protected, above(1, 0)), nil},
		"not protected":            {pass(above(1, 100)), nil},
		"its data stays":           {pass(above(1, 100), func(_ *record.Record, a *engine.Assessment) { a.Causes[0].Lasting = true }), []string{warned + " in a hostPath or local volume"}},
		"inodes": {pass(protected, above(1, 100), func(_ *record.Record, a *engine.Assessment) {
			a.Threshold.Signal, a.Causes[0].Grown, a.Causes[0].Rate = engine.NodeFSInodesFree, 5000, 20
		}), []string{"DiskFilledByPod: shop/db grew by 5000 inodes in the last 20 min, now by 20 inodes a second"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got := newEvents(name != "a pod would go").Passed(tc.pass)
			if len(got) != len(tc.want) {
				t.Fatalf("%+v", got)
			}
			for i, e := range got {
				if text := fmt.Sprintf("%s: %s", e.Reason, e.Note); !strings.HasPrefix(text, tc.want[i]) || !e.Warning || (e.On == nil) != strings.Contains(text, "backup.service") || (e.On == nil) == strings.Contains(text, "shop/db") {
					t.Errorf("%q on %v, want %q", text, e.On, tc.want[i])
				}
			}
		})
	}
}

func TestAPodIsWarnedEveryTenMinutes(t *testing.T) {
	t.Parallel()
	e, sent := newEvents(true), 0
	for second := range 3600 {
		p := pass(barred("Protected", engine.WithinRequest), above(1, int64(1-second%2)))
		p.News, p.Record.Input.Now = true, noon.Add(time.Duration(second)*time.Second)
		sent += len(e.Passed(p))
	}
	if sent != 6 {
		t.Errorf("%d warnings in an hour", sent)
	}
}

func TestOnlyAPodThatWritesIsToldToStop(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		protection   engine.Bound
		mibPerSecond int64
		want         string
	}{
		"idle within its request":    {engine.WithinRequest, 0, ""},
		"writing within its request": {engine.WithinRequest, 1, "Stop its writes, delete data or enlarge the disk. DISK."},
		"idle with a high priority":  {engine.HigherPriority, 0, "Delete data or enlarge the disk. DISK."},
	} {
		got := ""
		for _, e := range newEvents(true).Passed(pass(barred("Protected", tc.protection), above(-1, tc.mibPerSecond))) {
			if e.On != nil {
				_, got, _ = strings.Cut(e.Note, "The disk is short. ")
			}
		}
		if got != tc.want {
			t.Errorf("%s: %q, want %q", name, got, tc.want)
		}
	}
}
