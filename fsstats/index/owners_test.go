package index

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

func TestRankDecidesWhoIsFirst(t *testing.T) {
	inBubble(t, func(w *world) ([]Owner, Options) {
		owners := w.add("8:1", 4, 100)
		owners[2].Rank, owners[3].Rank = 10, 5
		opt := w.options()
		opt.Space = func(path string) (Space, error) {
			if path == "/c002" { // its filesystem is the last to be known
				<-time.After(placeWait / 2)
			}
			return w.space(path)
		}
		return owners, opt
	}, func(t *testing.T, w *world, x *Index) {
		pass(placeWait / 4)
		x.Kick()
		pass(10 * time.Second)
		var order []string
		w.do(func() { order = slices.Clone(w.order) })
		if diff := cmp.Diff([]string{"/c002", "/c003", "/c000", "/c001"}, order); diff != "" {
			t.Errorf("order (-want +got):\n%s", diff)
		}
	})
}

// TestPartsThatComeAndGo: a container that ends is forgotten with its figure, one whose folder
// disappears keeps it and reports that, and a swapped disk is another filesystem.
func TestPartsThatComeAndGo(t *testing.T) {
	inBubble(t, func(w *world) ([]Owner, Options) {
		return w.add("8:1", 3, 100), w.options()
	}, func(t *testing.T, w *world, x *Index) {
		pass(time.Minute)
		w.do(func() { delete(w.trees, "/c001") })
		pass(time.Minute)
		if p := partOf(t, x, "c001"); p.Figure == nil || !strings.Contains(p.Problem, "does not exist") {
			t.Errorf("a folder that vanished: %+v, want its last figure and a problem", p)
		}
		if err := x.SetOwners(slices.DeleteFunc(ownersOf(x), func(o Owner) bool { return o.ID == "c001" })); err != nil {
			t.Fatal(err)
		}
		if _, ok := x.View().Owner("container", "c001"); ok {
			t.Error("an owner that is gone is still there")
		}
		checkSums(t, x.View())

		w.do(func() {
			w.trees["/c000"].fs, w.trees["/c000"].bytes = "8:17", 5<<20
		})
		x.Moved()
		pass(5 * time.Second)
		if p := partOf(t, x, "c000"); p.FS != "8:17" || p.Figure.Bytes != 5<<20 {
			t.Errorf("after the move: %+v, want 5 MiB on 8:17", p)
		}
		if n := len(x.View().Filesystems); n != 2 {
			t.Errorf("%d filesystems, want 2", n)
		}
		checkSums(t, x.View())
	})
}

// TestGivenFigures: provided figures count like the rest; files that share their blocks add up to
// more than is used, which is reported.
func TestGivenFigures(t *testing.T) {
	inBubble(t, func(w *world) ([]Owner, Options) {
		owners := w.add("8:1", 1, 100)
		owners[0].Parts = append(owners[0].Parts, Part{Name: "deleted, open"})
		opt := w.options()
		w.unowned["8:1"] = 1000
		opt.Known = func(FS) []Known { return []Known{{"journal", 300}, {"inode tables", 600}} }
		return append(owners, Owner{Kind: "image", ID: "sha256:1", Parts: []Part{{Name: "layer"}}}), opt
	}, func(t *testing.T, w *world, x *Index) {
		pass(10 * time.Second)
		a := x.View().Filesystems[0]
		if a.Unmeasured != 0 || a.UnattributedBytes != 1000 {
			t.Errorf("attribution = %+v, want 1000 bytes unattributed", a)
		}
		if diff := cmp.Diff([]Known{{"inode tables", 600}, {"journal", 300}}, a.KnownBytes); diff != "" {
			t.Errorf("known (-want +got):\n%s", diff)
		}
		w.do(func() { w.unowned["8:1"] += 8 << 30 })
		x.Put(Key{"container", "c000", "deleted, open"}, "8:1", Figure{Bytes: 8 << 30, Inodes: 1, How: "open files"})
		x.Put(Key{"image", "sha256:1", "layer"}, "8:1", Figure{Bytes: 2000})
		x.Put(Key{"image", "gone", "layer"}, "8:1", Figure{Bytes: 2000})
		pass(2 * time.Second)
		a = x.View().Filesystems[0]
		if a.UnattributedBytes != -1000 || a.OvercountedBytes != 1000 {
			t.Errorf("attribution = %+v, want 1000 bytes overcounted", a)
		}
		want := []KindSum{{"container", 409600 + 8<<30, 101}, {"image", 2000, 0}}
		if diff := cmp.Diff(want, a.Kinds); diff != "" {
			t.Errorf("kinds (-want +got):\n%s", diff)
		}
		o, _ := x.View().Owner("container", "c000")
		if p, _ := o.Part("deleted, open"); p.Figure.How != "open files" || p.FS != "8:1" {
			t.Errorf("part = %+v", p)
		}
		checkSums(t, x.View())
	})
}

// TestManyGivenFiguresAreOneView: providing a thousand figures makes one View, and none if all of
// them are known.
func TestManyGivenFiguresAreOneView(t *testing.T) {
	views := 0
	inBubble(t, func(w *world) ([]Owner, Options) {
		owners, opt := w.add("8:1", 1, 1), w.options()
		opt.Period, opt.MaxAge = time.Hour, 24*time.Hour // nothing else happens
		opt.Known = func(FS) []Known { views++; return nil }
		for i := range 1000 {
			owners = append(owners, Owner{Kind: "image", ID: fmt.Sprint(i), Parts: []Part{{Name: "layer"}}})
		}
		return owners, opt
	}, func(t *testing.T, _ *world, x *Index) {
		var all []Put
		for i := range 1000 {
			all = append(all, Put{Key{"image", fmt.Sprint(i), "layer"}, "8:1", Figure{Bytes: int64(i), Finished: time.Now()}})
		}
		for _, tc := range []struct {
			name   string
			change func()
			want   int
		}{
			{"all are new", func() {}, 1},
			{"all are known", func() {}, 0},
			{"one has grown", func() { all[7].Figure.Bytes++ }, 1},
			{"one is elsewhere", func() { all[7].FS = "8:2" }, 1},
			{"one is younger", func() { all[7].Figure.Finished = time.Now().Add(time.Second) }, 1},
			{"one has gone", func() { all[7].Key.ID = "gone" }, 0},
		} {
			tc.change()
			x.View()
			views = 0
			x.PutAll(all)
			x.View()
			x.View()
			if views != tc.want {
				t.Errorf("%s: %d views, want %d", tc.name, views, tc.want)
			}
		}
		if o, _ := x.View().Owner("image", "8"); len(o.Parts) != 1 || o.Parts[0].Figure == nil || o.Parts[0].Figure.Bytes != 8 || o.Parts[0].Figure.How != Given {
			t.Errorf("layer 8 = %+v", o)
		}
	})
}

func TestInvalidOwners(t *testing.T) {
	t.Parallel()
	w := newWorld()
	x, err := New(w.options())
	if err != nil {
		t.Fatal(err)
	}
	err = x.SetOwners([]Owner{
		{Kind: "pod", ID: "a", Parts: []Part{{"volumes", "/pods/a"}, {"relative", "pods/a"}, {"volumes", "/pods/b"}}},
		{Kind: "pod", ID: "b", Parts: []Part{{"volumes", "/pods/./a/"}}},
	})
	for _, want := range []string{`pod a, relative: the path "pods/a" is not absolute`, "pod a, volumes is listed twice", "pod b, volumes: pod a, volumes already has the path /pods/a"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q in it", err, want)
		}
	}
	if o, ok := x.View().Owner("pod", "a"); !ok || len(o.Parts) != 1 {
		t.Errorf("owner = %+v, want the one good part", o)
	}
	if _, err := New(Options{}); err == nil {
		t.Error("an index without a filesystem to ask")
	}
}

// TestNestedPartsCountOnce: paths are compared by their elements, not by prefix.
func TestNestedPartsCountOnce(t *testing.T) {
	t.Parallel()
	b := newBook(Options{SuspectEvery: time.Second})
	if err := b.setOwners([]Owner{
		{Kind: "kubelet", ID: "", Parts: []Part{{"own files", "/var/lib/kubelet"}}},
		{Kind: "other", ID: "foo", Parts: []Part{{"x", "/var/lib/kubelet-foo"}, {"y", "/var/lib/kubelet/pods.old"}}},
		{Kind: "pod", ID: "a", Parts: []Part{{"dir", "/var/lib/kubelet/pods/a"}, {"empty", "/var/lib/kubelet/pods/a/volumes/e"}}},
		{Kind: "root", ID: "", Parts: []Part{{"rest", "/"}}},
	}); err != nil {
		t.Fatal(err)
	}
	got := map[string][]string{}
	for _, p := range b.parts {
		got[p.path] = p.without
	}
	want := map[string][]string{
		"/":                                 {"/var/lib/kubelet", "/var/lib/kubelet-foo"},
		"/var/lib/kubelet":                  {"/var/lib/kubelet/pods/a", "/var/lib/kubelet/pods.old"},
		"/var/lib/kubelet-foo":              nil,
		"/var/lib/kubelet/pods.old":         nil,
		"/var/lib/kubelet/pods/a":           {"/var/lib/kubelet/pods/a/volumes/e"},
		"/var/lib/kubelet/pods/a/volumes/e": nil,
	}
	if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("left out (-want +got):\n%s", diff)
	}
}
