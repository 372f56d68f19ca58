package fsstats

import (
	"errors"
	"os"
	"slices"
	"testing"
)

func TestMountTable(t *testing.T) {
	t.Parallel()
	root, data := Device{Major: 8, Minor: 1}, Device{Major: 8, Minor: 17}
	table := MountTable{
		{Device: root, Mountpoint: "/", Root: "/"},
		{Device: data, Mountpoint: "/var/lib/kubelet", Root: "/kubelet"},
		{Device: data, Mountpoint: "/mnt/resource", Root: "/"},
		{Device: root, Mountpoint: "/var/log", Root: "/var/log"},
		{Device: root, Mountpoint: "/srv", Root: "/opt/srv"},
	}
	for _, tc := range []struct {
		path string
		spot Spot
		back string
	}{
		{"/", Spot{root, "/"}, "/"},
		{"/var/logs", Spot{root, "/var/logs"}, "/var/logs"},
		{"/var/log/syslog", Spot{root, "/var/log/syslog"}, "/var/log/syslog"},
		{"/srv/www", Spot{root, "/opt/srv/www"}, "/opt/srv/www"},
		{"/var/lib/kubelet/pods", Spot{data, "/kubelet/pods"}, "/mnt/resource/kubelet/pods"},
	} {
		if spot := table.Locate(tc.path); spot != tc.spot || table.PathOf(spot) != tc.back {
			t.Errorf("%s is %v at %s, want %v at %s", tc.path, spot, table.PathOf(spot), tc.spot, tc.back)
		}
	}
	if covered := table.PathOf(Spot{root, "/mnt/resource/old"}); covered != "" {
		t.Errorf("a folder below a mount is at %s", covered)
	}
	if r, d := table.Tops(root), table.Tops(data); !slices.Equal(r, []string{"/", "/var/log"}) || !slices.Equal(d, []string{"/mnt/resource"}) {
		t.Errorf("walks begin at %q and %q", r, d)
	}
}

func TestSymlinksAreResolvedOnLocalDisksOnly(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	err := errors.Join(os.MkdirAll(root+"/mnt/data", 0o700), os.Mkdir(root+"/nfs", 0o700))
	for link, target := range map[string]string{"/srv": "/mnt/data", "/mnt/near": "data", "/remote": "nfs", "/nfs/back": "/mnt", "/loop": "loop"} {
		err = errors.Join(err, os.Symlink(target, root+link))
	}
	if err != nil {
		t.Fatal(err)
	}
	table := MountTable{{Mountpoint: "/", Type: "ext4"}, {Mountpoint: "/nfs", Type: "nfs4"}}
	for path, want := range map[string]string{"/srv/new/x": "/mnt/data/new/x", "/mnt/near": "/mnt/data", "/remote/back/x": "/nfs/back/x", "/loop": "/loop", "/": "/"} {
		if got := table.Resolve(root, path); got != want {
			t.Errorf("%s is %s, want %s", path, got, want)
		}
	}
}
