package ctdconfig

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// migrated is a node whose main file has all that containerd prints with the drop-in.
func migrated(t *testing.T) *node {
	t.Helper()
	n := newNode(t, "version = 3\n"+imports)
	if _, err := Write(t.Context(), n.target, n.o); err != nil {
		t.Fatal(err)
	}
	without := n.target
	without.With = map[string][]byte{n.o.DropIn: nil}
	if err := Mentions(without); err != nil {
		t.Fatalf("before the main file has copies: %v", err)
	}
	all, err := n.target.dump(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	n.writeMain(t, string(all))
	return n
}

func TestMentionsNamesEachLine(t *testing.T) {
	t.Parallel()
	n := migrated(t)
	if err := Mentions(n.target); err != nil {
		t.Errorf("while the drop-in stays: %v", err)
	}
	n.target.With = map[string][]byte{n.o.DropIn: nil}
	said := fmt.Sprint(Mentions(n.target))
	text, err := os.ReadFile(n.target.MainFile)
	if err != nil {
		t.Fatal(err)
	}
	lines, named := strings.Split(string(text), "\n"), regexp.MustCompile(`config\.toml:(\d+): `).FindAllStringSubmatch(said, -1)
	for _, found := range named {
		if at, err := strconv.Atoi(found[1]); err != nil || !strings.Contains(lines[at-1], Snapshotter) {
			t.Errorf("line %s does not name the snapshotter", found[1])
		}
	}
	if len(named) != 3 {
		t.Errorf("want the plugin, the snapshotter of pods and the entry of unpack_config:\n%s", said)
	}
}

func TestANewDropInOverridesACopyOfTheOld(t *testing.T) {
	t.Parallel()
	n := migrated(t)
	n.o.ContainerRoot = "/var/lib/layers"
	p, err := Write(t.Context(), n.target, n.o)
	if err != nil || !NamesContainerRoot(p.Content) {
		t.Fatalf("%v:\n%s", err, p.Content)
	}
	if places, err := PlacesOf(t.Context(), n.target, nil); err != nil || places.SplitRoot != n.o.ContainerRoot {
		t.Errorf("containerd names %q: %v", places.SplitRoot, err)
	}
}

func TestAConflictNamesItsLine(t *testing.T) {
	t.Parallel()
	n := newNode(t, "version = 3\n"+imports+"\n[plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.kata]\nruntime_type = 'x'\nsnapshotter = 'devmapper'\n")
	if p, err := Examine(t.Context(), n.target, n.o); err != nil || !strings.Contains(fmt.Sprint(p.Err()), "config.toml:6)") {
		t.Errorf("%v, %v", err, p.Err())
	}
}
