package integration

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	nodestate "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/node"
)

// TestAnotherUserOfContainerd: the status counts an image of Docker's, and `images` names its
// namespace.
func TestAnotherUserOfContainerd(t *testing.T) {
	t.Parallel()
	n := startNode(t, node.Options{})
	ctx := bounded(t)
	const size = 8 << 20
	made, err := image.Busybox(ctx, image.Config{Files: map[string]string{"/big": strings.Repeat("x", size)}})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(n.Run.Dir(), "theirs.tar")
	if err := image.Save(file, "registry.example/theirs:1", made); err != nil {
		t.Fatal(err)
	}
	ctr, err := bin.Path(ctx, "ctr")
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(ctx, ctr, "-a", n.Runtime.Socket(), "-n", "moby", "images", "import", file).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	eventually(ctx, t, "the status", func() (string, bool) {
		s, err := n.Cleave.Status(ctx)
		for _, f := range s.Filesystems {
			for _, c := range f.Classes {
				if c.Class == nodestate.ClassForeign && c.Bytes > size && c.Bytes < 2*size {
					return "", true
				}
			}
		}
		return fmt.Sprintf("%+v, %v", s.Filesystems, err), false
	})
	eventually(ctx, t, "the images", func() (string, bool) {
		out, err := testnode.Command(ctx, n.Cleave, "images").CombinedOutput()
		return fmt.Sprintf("%s%v", out, err), err == nil && strings.Contains(string(out), "namespace moby: ")
	})
}
