package fix

import "testing"

func TestExtend(t *testing.T) {
	t.Parallel()
	const backup = " && vgcfgbackup vg"
	partition := []PhysicalVolume{{Device: "/dev/sda3", Disk: "/dev/sda", Partition: 3, Bytes: 400}}
	for _, tc := range []struct {
		name    string
		volume  LogicalVolume
		command string
		bytes   int64
	}{
		{"alone in its group", LogicalVolume{Alone: true, FreeBytes: 700}, "lvextend -r -An -l +100%FREE vg/lv" + backup, 700},
		{"beside another it is doubled", LogicalVolume{FreeBytes: 700}, "lvextend -r -An -l +25 vg/lv" + backup, 100},
		{"beside another, with little left", LogicalVolume{FreeBytes: 60}, "lvextend -r -An -l +100%FREE vg/lv" + backup, 60},
		{"free extents spare the partition", LogicalVolume{FreeBytes: 100, Growable: partition}, "lvextend -r -An -l +25 vg/lv" + backup, 100},
		{
			"the partition grows first", LogicalVolume{Alone: true, Growable: partition},
			"LVM_SYSTEM_DIR= TMPDIR=/dev/shm growpart /dev/sda 3 && pvresize --config 'backup{archive=0 backup=0}' /dev/sda3 && " +
				"lvextend -r -An -l +100%FREE vg/lv" + backup, 400,
		},
		{"a pool with room", LogicalVolume{Pool: "pool", PoolBytes: 200}, "lvextend -r -An -l +25 vg/lv" + backup, 100},
		{
			"a pool that grows too", LogicalVolume{Pool: "pool", FreeBytes: 80},
			"lvextend -An -l +18 vg/pool && lvextend -r -An -l +18 vg/lv" + backup, 72,
		},
		{"a pool that is all promised", LogicalVolume{Pool: "pool"}, "", 0},
		{"a full group", LogicalVolume{Alone: true}, "", 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			v := tc.volume
			v.Group, v.Name, v.ExtentBytes, v.Bytes = "vg", "lv", 4, 100
			if command, _ := v.Extend(""); command != "" {
				t.Errorf("a volume that is not extendable gets %s", command)
			}
			v.Extendable = true
			if command, bytes := v.Extend(""); command != tc.command || bytes != tc.bytes {
				t.Errorf("got %q for %d bytes, want %q for %d", command, bytes, tc.command, tc.bytes)
			}
		})
	}
}
