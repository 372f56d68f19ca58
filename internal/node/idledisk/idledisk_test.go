package idledisk

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/fsstats"
)

func TestSuits(t *testing.T) {
	t.Parallel()
	for mount, want := range map[string]bool{
		"/dev/sdb / /data ext4 rw":             true,
		"/dev/sdb / /data ext4 ro":             false,
		"/dev/sdb /part /data ext4 rw":         false,
		"server:/a / /data nfs4 rw":            false,
		"/dev/rbd0 / /data ext4 rw":            false,
		"tmpfs / /data tmpfs rw":               false,
		"/dev/sdb / /boot ext4 rw":             false,
		"/dev/sdb / /var/lib/longhorn ext4 rw": false,
	} {
		if f := strings.Fields(mount); suits(fsstats.Mount{Source: f[0], Root: f[1], Mountpoint: f[2], Type: f[3], Options: f[4]}) != want {
			t.Errorf("%s: want %t", mount, want)
		}
	}
}

func TestUnmounted(t *testing.T) {
	t.Parallel()
	const plain = "dev/sdzz sys/block/sdzz/device sys/block/sdzz/ro=0 sys/block/sdzz/size=4096 sys/block/sdzz/sdzz1/dev=8:1 "
	for more, want := range map[string]bool{
		"": true, "sys/block/sdzz/ro=1": false, "sys/block/sdzz/size=8": false, "sys/fs/xfs/sdzz1": false, "sys/block/sdzz/sdzz1/holders/dm-0": false,
	} {
		host := t.TempDir()
		for file := range strings.FieldsSeq(plain + more) {
			name, text, _ := strings.Cut(file, "=")
			if err := errors.Join(os.MkdirAll(filepath.Dir(host+"/"+name), 0o700), os.WriteFile(host+"/"+name, []byte(text), 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		if got := Find(host, nil, nil, 1<<20); (got != nil) != want {
			t.Errorf("with %q: got %+v", more, got)
		}
	}
}
