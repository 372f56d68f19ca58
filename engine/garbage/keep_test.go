package garbage

import (
	"slices"
	"testing"
	"time"
)

func TestKeepMatches(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		pattern, name string
		want          bool
	}{
		{"registry.lab/app:1", "registry.lab/app:1", true},
		{"registry.lab/app:1", "registry.lab/app:10", false},
		{"registry.lab/app", "registry.lab/app:1", true},
		{"registry.lab/app", "registry.lab/app@sha256:ab", true},
		{"registry.lab/app", "registry.lab/apple:1", false},
		{"registry.lab", "registry.lab:5000/app@sha256:ab", false},
		{"registry.lab/*", "registry.lab/team/app:1", true},
		{"*/team/*:v*", "registry.lab/team/app:v2", true},
		{"*/team/*:v*", "registry.lab/team/app:2", false},
		{"ab*ba", "aba", false},
		{"busybox", "docker.io/library/busybox:1", true},
		{"busybox", "registry.lab/busybox:1", false},
	} {
		if got := (Keep{tc.pattern}).Matches(tc.name); got != tc.want {
			t.Errorf("%s matches %s: %t", tc.pattern, tc.name, got)
		}
	}
}

func TestKeptImagesGoLastAndNotByAge(t *testing.T) {
	t.Parallel()
	now := time.Unix(1e9, 0)
	known := Images{}
	for i, id := range []string{"d", "c", "b", "a"} {
		known[id] = Image{ID: id, LastUsed: now.Add(time.Duration(i-9) * time.Hour)}
	}
	unused := known.Last(map[string]bool{"d": true, "b": true}, now).Unused(nil)
	policy := ImagePolicy{MaxAge: time.Hour}
	var order []string
	for _, image := range policy.ForSpace(unused, Everything, now).Remove {
		order = append(order, image.ID)
	}
	if !slices.Equal(order, []string{"c", "a", "d", "b"}) {
		t.Errorf("deleted in the order %q", order)
	}
	if old, _ := policy.TooOld(unused, now, time.Time{}); !slices.Equal(old, unused[:2]) {
		t.Errorf("too old: %v", old)
	}
	if known.Unused(nil)[0].ID != "d" {
		t.Error("the remembered times have changed")
	}
}
