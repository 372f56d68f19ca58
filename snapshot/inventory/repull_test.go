package inventory

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// Labels have registries without their ports.
func TestRepositoryOf(t *testing.T) {
	t.Parallel()
	for name, want := range map[string][2]string{
		"docker.io/library/app:1":              {"docker.io", "library/app"},
		"docker.io/library/app@sha256:1":       {"docker.io", "library/app"},
		"registry.example:5000/app:1@sha256:1": {"registry.example", "app"},
		"localhost:5000/a/b":                   {"localhost", "a/b"},
		"[::1]:5000/app:1":                     {"::1", "app"},
		"sha256:1":                             {"", ""},
	} {
		if host, repository := repositoryOf(name); want != [2]string{host, repository} {
			t.Errorf("%s is of %q %q, want %q", name, host, repository, want)
		}
	}
}

// One doubt is enough to say that an image can't be pulled again: its deletion
// depends on that.
func TestNotRepullable(t *testing.T) {
	t.Parallel()
	label := func(ns *Namespace, digest string, labels map[string]string) {
		ns.Blobs[slices.IndexFunc(ns.Blobs, func(b Blob) bool { return b.Digest == digest })].Labels = labels
	}
	for _, tc := range []struct {
		name   string
		change func(ns *Namespace)
		why    string
	}{
		{"pulled", func(*Namespace) {}, ""},
		{"a layer was discarded", func(ns *Namespace) {
			ns.Blobs = slices.DeleteFunc(ns.Blobs, func(b Blob) bool { return b.Digest == "layer-l" })
		}, ""},
		{"its configuration is missing", func(ns *Namespace) {
			ns.Blobs = slices.DeleteFunc(ns.Blobs, func(b Blob) bool { return b.Digest == "config-app" })
		}, "manifest or configuration is not in the store"},
		{"a layer was imported", func(ns *Namespace) { label(ns, "layer-l", nil) }, ""},
		{"its manifest was built here, on pulled layers", func(ns *Namespace) {
			for _, b := range ns.Blobs {
				if b.Digest == "manifest-app" {
					delete(b.Labels, LabelSource+"registry.example")
				}
			}
		}, "came from no registry"},
		{"a part for another platform was imported", func(ns *Namespace) {
			i := slices.IndexFunc(ns.Blobs, func(b Blob) bool { return b.Digest == "manifest-app" })
			ns.Blobs[i].Labels["containerd.io/gc.ref.content.m.1"] = "other-platform"
			ns.Blobs = append(ns.Blobs, Blob{Digest: "other-platform"})
		}, "other-platform came from no registry"},
		{"a layer came from another registry", func(ns *Namespace) {
			label(ns, "layer-l", map[string]string{LabelSource + "other.example": "app"})
		}, ""},
		{"its configuration came from another repository", func(ns *Namespace) {
			label(ns, "config-app", map[string]string{LabelSource + "registry.example": "base"})
		}, "config-app was not pulled from registry.example/app"},
		{"tagged by hand", func(ns *Namespace) {
			ns.Images = append(ns.Images, Record{Name: "local/app:1", Target: "manifest-app"})
		}, "local/app:1"},
		{"a tag alone", func(ns *Namespace) {
			ns.Images = slices.DeleteFunc(ns.Images, func(r Record) bool { return strings.Contains(r.Name, "@") })
		}, ""},
		{"its digest alone", func(ns *Namespace) { ns.Images = ns.Images[1:] }, ""},
		{"its ID alone", func(ns *Namespace) { ns.Images = []Record{{Name: "config-app", Target: "manifest-app"}} }, ""},
		{"a tag without a repository", func(ns *Namespace) { ns.Images[0].Name = "app:1" }, "by its name app:1"},
		{"another digest", func(ns *Namespace) { ns.Images[0].Name = "registry.example/app@other" }, "app@other"},
		{"a later tag without a pull", func(ns *Namespace) { ns.Images[0].CreatedAt = now }, "by its name registry.example/app:1"},
		{"a later tag with a pull", func(ns *Namespace) {
			ns.Images[0].CreatedAt = now
			for i := range ns.Blobs {
				ns.Blobs[i].UpdatedAt = now.Add(-time.Second)
			}
		}, ""},
		{"a later tag, and then a pull by any name", func(ns *Namespace) {
			ns.Images[0].CreatedAt = now.Add(-time.Second)
			for i := range ns.Blobs {
				ns.Blobs[i].UpdatedAt = now
			}
		}, "by its name registry.example/app:1"},
		{"imported, with the labels of a pull", func(ns *Namespace) { ns.Images[1].Imported = true }, "imported"},
		{"preloaded by rke2", func(ns *Namespace) { ns.Images[0].Labels = map[string]string{labelRKE2: "pinned"} }, "preloaded"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			s := newShelf()
			s.pulled(s.cri(), "app", []string{"l"}, "registry.example/app:1")
			tc.change(s.cri())
			image := Build(s.c, s).Images[0]
			if image.Repullable != (tc.why == "") || !strings.Contains(image.NotRepullable, tc.why) || tc.why == "" && image.NotRepullable != "" {
				t.Errorf("re-pullable %t: %q, want %q", image.Repullable, image.NotRepullable, tc.why)
			}
		})
	}
}

// Another namespace may use an image whose blobs are only in the CRI's.
func TestUsersWithoutBlobs(t *testing.T) {
	t.Parallel()
	s := newShelf()
	app := s.pulled(s.cri(), "app", []string{"l"})
	s.c.Namespaces[1].Images = []Record{{Name: "their/name:1", Target: "manifest-app"}}
	s.c.Namespaces[1].Containers = []Container{{ID: "theirs", Image: "their/name:1"}}
	if image, _ := Build(s.c, s).Image(app); len(image.Users) != 1 || image.Users[0].ID != "theirs" {
		t.Errorf("its users are %+v, want the container of the other namespace", image.Users)
	}
}
