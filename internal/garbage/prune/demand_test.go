package prune

import "testing"

func TestAFailingPullCastsDoubtOnItsRegistryAlone(t *testing.T) {
	t.Parallel()
	image := []string{"sha256:0a1b", "registry.example:5000/backup:1"}
	for failing, want := range map[string]bool{"registry.example:5000/app:2": true, "registry.example/app:2": false, "nginx": false, "NOT A NAME": false} {
		if got := sameRegistry([]string{failing}, image); got != want {
			t.Errorf("a failing pull of %s: %t", failing, got)
		}
	}
	if !sameRegistry([]string{"nginx"}, []string{"docker.io/library/redis:7"}) {
		t.Error("a short name is not taken for Docker Hub's")
	}
}
