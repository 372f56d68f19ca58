package install

import "testing"

func TestFstabMounts(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]bool{
		"UUID=1 /mnt/a ext4 defaults,nofail 0 2":            true,
		"UUID=1\t/mnt/a\text4":                              true,
		"UUID=1 /mnt/\\141 ext4 defaults":                   true,
		"UUID=1 /mnt/a ext4 noauto,x-systemd.automount":     true,
		"UUID=1 /mnt/a ext4 noauto 0 2":                     false,
		"  # UUID=1 /mnt/a ext4 defaults":                   false,
		"#UUID=1 /mnt/a ext4 defaults":                      false,
		"/mnt/a /srv none bind\nUUID=1 /mnt/ab ext4 rw\n\n": false,
	} {
		if got := fstabMounts(text, func(path string) bool { return path == "/mnt/a" }); got != want {
			t.Errorf("%q: got %t", text, got)
		}
	}
}
