package node

import (
	"crypto/rand"
	"maps"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/fsstats/orphan"
)

// TestWhenOpenFilesAreLookedAt: when the unattributed usage has grown or shrunk, and
// stays so; at most every 10 s.
func TestWhenOpenFilesAreLookedAt(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	type step struct {
		second int
		gap    int64
		want   bool
	}
	found := &orphan.Report{Sums: map[orphan.Place]orphan.Sum{{Holder: "c", Device: fsstats.Device{Major: 8}}: {Bytes: 1, Files: 1}}}
	cases := []struct {
		name   string
		report *orphan.Report
		steps  []step
	}{
		{"nothing moves", nil, []step{{0, 100 * mib, false}, {60, 101 * mib, false}, {3600, 100 * mib, false}}},
		{"it grows", nil, []step{{0, 200 * mib, false}, {1, 200 * mib, false}, {2, 200 * mib, true}}},
		{"it shrinks", nil, []step{{0, 10 * mib, false}, {2, 10 * mib, true}}},
		{"it grows and is owned a moment later: an owner was being measured", nil, []step{{0, 200 * mib, false}, {1, 100 * mib, false}, {2, 200 * mib, false}, {4, 200 * mib, true}}},
		{"something was found, and has stayed for long", found, []step{{60, 100 * mib, false}, {299, 100 * mib, false}, {300, 100 * mib, true}}},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			b := &openFiles{}
			b.counted.Store(true)
			began := time.Unix(1_000_000, 0)
			b.unattributed = map[index.FS]int64{"fs": 100 * mib}
			if tc.report != nil {
				b.report, b.searched = *tc.report, began
			}
			for _, s := range tc.steps {
				if got := b.due(began.Add(time.Duration(s.second)*time.Second), map[index.FS]int64{"fs": s.gap}); got != s.want {
					t.Errorf("after %d s with %d MiB: %v, want %v", s.second, s.gap/mib, got, s.want)
				}
			}
		})
	}
	b := &openFiles{}
	if !b.due(time.Unix(1_000_000, 0), nil) {
		t.Error("the first search waits for a sign")
	}
	b.searched = time.Unix(1_000_000, 0)
	for second, want := range map[int]bool{9: false, 10: true} {
		if got := b.due(b.searched.Add(time.Duration(second)*time.Second), nil); got != want {
			t.Errorf("%d s after one that did not come to its end: %v, want %v", second, got, want)
		}
	}
	b.counted.Store(true)
	b.unattributed = map[index.FS]int64{}
	for second, want := range map[int]bool{3: false, 9: false, 10: true} {
		b.moved = b.searched
		if got := b.due(b.searched.Add(time.Duration(second)*time.Second), map[index.FS]int64{"fs": 1 << 40}); got != want {
			t.Errorf("%d s after the last search: %v, want %v", second, got, want)
		}
	}
}

// TestAFileThatWasStillGrowingIsLookedAtAgain: a search comes just before the last write to a deleted
// file. The rest is too small to be a sign, and would stay without an owner for minutes.
func TestAFileThatWasStillGrowingIsLookedAtAgain(t *testing.T) {
	t.Parallel()
	file, err := os.CreateTemp(t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close() //nolint:errcheck // it is deleted
	if err := os.Remove(file.Name()); err != nil {
		t.Fatal(err)
	}
	// Another process holds it, since other tests open files in this one.
	holder := exec.CommandContext(t.Context(), "sleep", "1000")
	holder.Stdout = file
	if err := holder.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = holder.Wait() }) //nolint:errcheck // it is killed
	b := &openFiles{processes: func(string) []int { return []int{holder.Process.Pid} }, where: fsstats.NewProber().FilesystemOf}
	b.counted.Store(true)
	for _, step := range []struct {
		mebibytes int
		again     bool
	}{{40, true}, {5, false}} {
		random := make([]byte, step.mebibytes<<20) // a filesystem may compress zeros
		rand.Read(random)
		if _, err := file.Write(random); err != nil {
			t.Fatal(err)
		}
		if _, err := b.search(t.Context(), Workloads{Containers: []Container{{ID: "c"}}}, nil); err != nil {
			t.Fatal(err)
		}
		if got := b.due(b.searched.Add(openEvery), nil); got != step.again {
			t.Errorf("after a search that found %d MiB more, another is due: %v, want %v", step.mebibytes, got, step.again)
		}
	}
}

// TestADeviceNumberThatIsUsedAgain: files found now are on the filesystem that has the
// number now.
func TestADeviceNumberThatIsUsedAgain(t *testing.T) {
	t.Parallel()
	known := map[index.FS]fsstats.Filesystem{}
	for second := range int64(20) { // with only two, chance would find the right one in half of all runs
		known[index.FS(rune('a'+second))] = fsstats.Filesystem{Device: fsstats.Device{Major: 8}, MeasuredAt: time.Unix(second, 0)}
	}
	known["other"] = fsstats.Filesystem{Device: fsstats.Device{Major: 9}}
	got := newestOf(known)
	if want := (map[fsstats.Device]index.FS{{Major: 8}: "t", {Major: 9}: "other"}); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// The host deletes a file without an owner that a pod has open: no figure changes.
func TestNearTheLineOpenFilesNeedNoSign(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		urgent bool
		took   time.Duration
		want   bool
	}{{true, time.Millisecond, true}, {true, time.Second, false}, {false, time.Millisecond, false}} {
		b := &openFiles{urgent: tc.urgent, took: tc.took, searched: time.Now()}
		if b.counted.Store(true); b.due(b.searched.Add(openSettle), nil) != tc.want {
			t.Errorf("%+v: got the opposite", tc)
		}
	}
}

// A pod ends after a search has seen its file, and before that search is over. Its figure then stands for space that is free.
func TestAFallDuringASearchIsSearchedForAgain(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name      string
		fall      int64
		wantAgain bool
	}{
		{name: "a large file was closed", fall: 800 << 20, wantAgain: true},
		{name: "a small file was closed", fall: openMinChange - 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			const before = 1 << 30
			files := &openFiles{searched: time.Now(), unattributed: map[index.FS]int64{"fs": before}}
			files.counted.Store(true)
			fallen := map[index.FS]int64{"fs": before - tc.fall}
			files.settle(fallen)
			if got := files.due(files.searched.Add(openEvery), fallen); got != tc.wantAgain {
				t.Errorf("another search is due: %t, want %t", got, tc.wantAgain)
			}
		})
	}
}

// A search comes before the survey that finds the file's container. After it no figure changes any more.
func TestAnUnexplainedRiseIsSearchedForTwice(t *testing.T) {
	t.Parallel()
	b, risen := &openFiles{}, map[index.FS]int64{"fs": 8 << 30}
	b.counted.Store(true)
	for i, want := range []bool{true, false} {
		if _, err := b.search(t.Context(), Workloads{}, nil); err != nil {
			t.Fatal(err)
		}
		b.settle(risen)
		if got := b.due(b.searched.Add(openEvery), risen); got != want {
			t.Errorf("after search %d another is due: %v, want %v", i+1, got, want)
		}
	}
}
