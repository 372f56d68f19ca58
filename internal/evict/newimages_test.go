package evict

import (
	"testing"
	"time"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

func TestOnlyAPullsOwnUnusedImageIsTakenBack(t *testing.T) {
	t.Parallel()
	began := time.Now()
	for name, change := range map[string]func(*inventory.Image){
		"its own":              func(*inventory.Image) {},
		"it was there before":  func(i *inventory.Image) { i.CreatedAt = began.Add(-time.Second) },
		"a container uses it":  func(i *inventory.Image) { i.Users = []inventory.User{{ID: "c"}} },
		"pinned":               func(i *inventory.Image) { i.Pinned = true },
		"another tag":          func(i *inventory.Image) { i.Names = []string{"example.org/app:2"} },
		"in another namespace": func(i *inventory.Image) { i.Namespace = "moby" },
	} {
		image := inventory.Image{Key: inventory.Key{Namespace: "k8s.io"}, Names: []string{"example.org/app:1"}, CreatedAt: began.Add(time.Second)}
		change(&image)
		if _, ok := newImage([]inventory.Image{image}, "k8s.io", "example.org/app:1", began); ok != (name == "its own") {
			t.Errorf("%s: %t", name, ok)
		}
	}
}
