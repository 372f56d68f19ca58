package health

import "testing"

func TestHasSuccessor(t *testing.T) {
	t.Parallel()
	const name = "shop/db-0/main"
	listed := map[string]listedContainer{"new": {name: name, sandbox: "s", createdAt: 20}}
	for _, tc := range []struct {
		what      string
		container listedContainer
		want      bool
	}{
		{"one that is not listed", listedContainer{name: name}, true},
		{"an older one in the same sandbox", listedContainer{name: name, sandbox: "s", createdAt: 10}, true},
		{"one of an earlier pod of that name, which is ending", listedContainer{name: name, sandbox: "earlier", createdAt: 10}, false},
		{"the newer one itself", listed["new"], false},
		{"one that has ended", listedContainer{sandbox: "s", createdAt: 10}, false},
	} {
		if got := hasSuccessor(tc.container, listed); got != tc.want {
			t.Errorf("%s: %t, want %t", tc.what, got, tc.want)
		}
	}
}
