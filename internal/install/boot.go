package install

import (
	"context"
	"os"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/install/disks"
)

// notMountedAtBoot returns the mount point of a disk that the next boot will not mount; empty for any other, and if that is
// unknown.
func notMountedAtBoot(ctx context.Context, d disks.Disk) string {
	mounts, err := fsstats.OwnMounts()
	if !d.Apart || err != nil {
		return ""
	}
	mountpoint := mounts.Of(mounts.Resolve("", d.Folder)).Mountpoint
	// systemd knows the file as it was at its last reload.
	fstab, _ := os.ReadFile("/etc/fstab") //nolint:errcheck // not every node has one
	if fstabMounts(string(fstab), func(path string) bool { return mounts.Resolve("", path) == mountpoint }) {
		return ""
	}
	mount, err := properties(ctx, mountpoint, "Id")
	if err != nil {
		return ""
	}
	name := strings.TrimSuffix(mount["Id"], ".mount")
	for _, unit := range []string{name + ".mount", name + ".automount"} {
		if p, err := properties(ctx, unit, "FragmentPath", "SourcePath", "Transient", "WantedBy", "RequiredBy"); err != nil || unitStartsAtBoot(p) {
			return ""
		}
	}
	return mountpoint
}

// fstabMounts reports whether the text of an fstab has a boot mount a folder, or its first use (fstab(5), systemd.mount(5)).
func fstabMounts(text string, isFolder func(string) bool) bool {
	for line := range strings.Lines(text) {
		fields := append(strings.Fields(line), "", "", "", "")
		if strings.HasPrefix(fields[0], "#") || !strings.HasPrefix(fields[1], "/") || !isFolder(fsstats.Unescape(fields[1])) {
			continue
		}
		options := strings.Split(fields[3], ",")
		if !slices.Contains(options, "noauto") || slices.Contains(options, "x-systemd.automount") {
			return true
		}
	}
	return false
}

// unitStartsAtBoot reports whether a unit outlasts a boot without /etc/fstab, and another unit starts it.
func unitStartsAtBoot(properties map[string]string) bool {
	path := properties["FragmentPath"]
	generated := strings.HasPrefix(path, "/run/systemd/generator") && properties["SourcePath"] != "/etc/fstab"
	hasFile := path != "" && properties["Transient"] != "yes"
	lasts := hasFile && (generated || !strings.HasPrefix(path, "/run/"))
	return lasts && properties["WantedBy"]+properties["RequiredBy"] != ""
}
