package known

import "testing"

func TestLookup(t *testing.T) {
	t.Parallel()
	const pv = "pvc-0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0"
	for _, tc := range []struct {
		root, below, name string
		keep              bool
	}{
		{"/var/lib/etcd", "/member/snap/db", "etcd's data", true},
		{"/mnt/fast/etcd-main/member", "/wal/0.wal", "etcd's data", true},
		{"/var/lib/rancher/rke2/server/db/etcd", "", "etcd's data", true},
		{"/var/lib/rancher/rke2/server/db/snapshots", "/etcd-snapshot-1", "etcd's backups", true},
		{"/var/lib/rancher/k3s", "/server/db/state.db", "k3s's data", true},
		{"/var/lib/rancher/k3s/storage/pvc-7_shop_db", "/base/1", "claim shop/db", true},
		{"/data/" + pv + "_shop_db", "/var/lib/etcd", "claim shop/db", true},
		{"/var/openebs/local/" + pv, "", "persistent volume " + pv, true},
		{"/var/lib/longhorn", "/replicas/" + pv + "-0a1b2c3d/volume-head-000.img", "Longhorn's data", true},
		{"/mnt/ssd/replicas/" + pv + "-0a1b2c3d", "", "Longhorn's data", true},
		{"/var/log/journal", "/1/system.journal", "the journal", false},
		{"/data/" + pv + "_shop_db", "/var/log/journal", "claim shop/db", true},
		{"/var/lib/hostpath-provisioner/backup/db", "", "persistent volume db", true},
		{"/data/pvc-7_backup_db", "/backup/var/lib/mysql", "claim backup/db", true},
		{below: "/srv/backup/var/log/journal"},
		{below: "/var/lib/etcdctl"},
		{below: "/usr/lib/docker"},
		{below: "/var/lib"},
		{below: "/"},
	} {
		t.Run(tc.root+tc.below, func(t *testing.T) {
			t.Parallel()
			d, ok := Lookup(tc.root + tc.below)
			_, isRoot := At(tc.root, t.TempDir())
			if ok != (tc.name != "") || d.Name != tc.name || d.Root != tc.root || d.Keep != tc.keep || ok != isRoot {
				t.Errorf("got %+v, want %+v", d, tc)
			}
		})
	}
}

func TestBackups(t *testing.T) {
	t.Parallel()
	for file, want := range map[string]string{
		"/backup/var/lib/etcd/member/snap/db":           "/backup",
		"/srv/Backups/2026-01-04/var/lib/docker":        "/srv/Backups",
		"/srv/ops/node1.bak/pvc-7_shop_db":              "/srv/ops/node1.bak",
		"/srv/nightly/20260104T0300/etcd-main/member":   "/srv/nightly/20260104T0300",
		"/backup/var/lib/rancher/k3s/storage/pvc-7_a_b": "/backup",
		"/mnt/bakery/var/lib/etcd":                      "",
		"/mnt/disk20260104a/var/lib/etcd":               "",
		"/backup/monday.tar":                            "",
	} {
		t.Run(file, func(t *testing.T) {
			t.Parallel()
			got, _ := Lookup(file)
			if isBackup := got.Name == "backups"; isBackup != (want != "") || isBackup && got.Root != want {
				t.Errorf("got %+v, want backups in %q", got, want)
			}
		})
	}
}
