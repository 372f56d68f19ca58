package released

import (
	"path"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
)

func TestCompare(t *testing.T) {
	t.Parallel()
	const list = "flag a\nexperimental flag b\nflag c\n"
	for _, tc := range []struct {
		name        string
		now         []string
		gone, fresh []string
	}{
		{name: "the same", now: []string{"flag a", "flag b", "flag c"}},
		{name: "one released is gone", now: []string{"flag b", "flag c"}, gone: []string{"flag a"}},
		{name: "one experimental is gone", now: []string{"flag a", "flag c"}, gone: []string{"experimental flag b"}},
		{name: "one is new", now: []string{"flag a", "flag b", "flag c", "flag d"}, fresh: []string{"flag d"}},
		{name: "one has another name", now: []string{"flag A", "flag b", "flag c"}, gone: []string{"flag a"}, fresh: []string{"flag A"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			gone, fresh := compare(list, tc.now)
			if diff := cmp.Diff([][]string{tc.gone, tc.fresh}, [][]string{gone, fresh}); diff != "" {
				t.Errorf("gone and new (-want +got):\n%s", diff)
			}
		})
	}
}

// TestEachReleaseHasItsFiles: a release has left every file that an earlier one has.
func TestEachReleaseHasItsFiles(t *testing.T) {
	t.Parallel()
	var earlier []string
	for _, commit := range bin.Releases() {
		entries, err := files.ReadDir(path.Join("files", commit))
		if err != nil {
			t.Fatal(err)
		}
		for _, entry := range entries {
			earlier = append(earlier, strings.TrimSuffix(entry.Name(), ".gz"))
		}
		for _, name := range earlier {
			if _, err := content(path.Join("files", commit, name)); err != nil {
				t.Error(err)
			}
		}
	}
}
