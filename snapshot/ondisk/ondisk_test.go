package ondisk

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	bolt "go.etcd.io/bbolt"

	"github.com/cleave-cri/cleave/internal/lib/bounded"
)

// integration/status compares what is read here with the answers of a real containerd.

func noRoot(Container) string { return "" }

// database returns a root folder whose database has so many containers, and is still open and locked.
func database(t *testing.T, containers int) (root string) {
	t.Helper()
	root = t.TempDir()
	path := filepath.Join(root, Database)
	if err := os.Mkdir(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	db, err := bolt.Open(path, 0o600, &bolt.Options{NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() }) //nolint:errcheck // a temporary file
	err = db.Update(func(tx *bolt.Tx) error {
		b, err := tx.CreateBucket([]byte("v1"))
		for _, name := range []string{"k8s.io", "containers"} {
			if err == nil {
				b, err = b.CreateBucket([]byte(name))
			}
		}
		for i := 0; i < containers && err == nil; i++ {
			var c *bolt.Bucket
			if c, err = b.CreateBucket(fmt.Append(nil, "container-", i)); err == nil {
				err = c.Put([]byte("image"), []byte("app"))
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return root
}

func TestReadsWhileLocked(t *testing.T) {
	t.Parallel()
	s, err := Read(database(t, 500), "k8s.io", noRoot)
	if err != nil || len(s.Containers) != 500 || s.Containers["container-7"].Image != "app" {
		t.Fatalf("%v: %+v", err, s)
	}
	if _, err := Read(t.TempDir(), "k8s.io", noRoot); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without a database: %v", err)
	}
}

// A full disk is where databases get damaged. That must give an error, or what can be read, and never a crash.
func TestDamagedDatabase(t *testing.T) {
	t.Parallel()
	whole, err := os.ReadFile(filepath.Join(database(t, 500), Database))
	if err != nil {
		t.Fatal(err)
	}
	root, page, r, refused := database(t, 0), os.Getpagesize(), rand.New(rand.NewPCG(1, 2)), 0
	for i := range 3 * len(whole) / page {
		content, at := append([]byte(nil), whole...), i/3*page
		switch i % 3 {
		case 0:
			content = content[:at]
		case 1:
			clear(content[at : at+page])
		default:
			for j := range page {
				content[at+j] = byte(r.UintN(256))
			}
		}
		damaged := filepath.Join(root, "damaged")
		if err := errors.Join(os.WriteFile(damaged, content, 0o600), os.Rename(damaged, filepath.Join(root, Database))); err != nil {
			t.Fatal(err)
		}
		if _, err := Read(root, "k8s.io", noRoot); err != nil {
			refused++
		}
	}
	if refused == 0 {
		t.Error("no damage was noticed")
	}
}

// TestTheCopyKeepsToTheLimit is not parallel, since that limit is the process's.
func TestTheCopyKeepsToTheLimit(t *testing.T) {
	root := database(t, 500)
	bounded.LimitCopies(16 << 10)
	defer bounded.LimitCopies(0)
	if _, err := Read(root, "k8s.io", noRoot); !strings.Contains(fmt.Sprint(err), "larger than") {
		t.Errorf("got %v", err)
	}
}
