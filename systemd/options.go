package systemd

import (
	"fmt"
	"slices"
)

// OptionsDropIn is the name of the drop-ins with what options of the configuration need. They are
// files of their own, so that they can change while cleave stays installed.
const OptionsDropIn = "51-cleave-options.conf"

const (
	// The units have these values of MemoryMax for a soft limit of usualLimitMiB.
	usualLimitMiB, serviceMaxMiB, snapshotterMaxMiB = 128, 2048, 512
	// serviceProcesses is how many the service can have: five that still answer calls after their
	// handovers, the present one and its successor.
	serviceProcesses = 7
)

// OptionDropIns returns those of [DropIns] that follow from KubeletDir, HostFolders and
// MemoryLimitBytes. One that is not needed has no content.
func OptionDropIns(s Setting) ([]File, error) {
	folders := slices.Clone(s.HostFolders)
	if s.KubeletDir != "" {
		folders = append(folders, s.KubeletDir)
	}
	if err := checkPaths(folders...); err != nil {
		return nil, err
	}
	var service, snapshotter string
	if !s.HostMounts { // it may write everywhere, and must not get a mount namespace
		if s.KubeletDir != "" {
			// On a new node the kubelet starts later, and a path that is missing stays read-only.
			service += "ExecStartPre=-+/bin/sh -c 'umask 022 && mkdir -p -m 0750 " + s.KubeletDir + "'\n"
		}
		if slices.ContainsFunc(folders, func(f string) bool { return within(f, "/tmp") || within(f, "/var/tmp") }) {
			service += "PrivateTmp=no\n"
		}
		service += writable(slices.DeleteFunc(folders, func(f string) bool { return within(f, usualLogs) }))
	}
	if len(s.HostFolders) > 0 {
		// To delete in folders of other users, and to take the lease that shows whether a file is open.
		service += "CapabilityBoundingSet=CAP_DAC_OVERRIDE CAP_LEASE\n"
	}
	if moreMiB := s.MemoryLimitBytes>>20 - usualLimitMiB; moreMiB > 0 {
		service += fmt.Sprintf("MemoryMax=%dM\n", serviceMaxMiB+serviceProcesses*moreMiB)
		snapshotter += fmt.Sprintf("MemoryMax=%dM\n", snapshotterMaxMiB+moreMiB)
	}
	return []File{optionsOf(SnapshotterService, snapshotter), optionsOf(Service, service)}, nil
}

func optionsOf(unit, lines string) File {
	f := File{Name: unit + ".d/" + OptionsDropIn}
	if lines != "" {
		f.Content = []byte(head + "\n[Service]\n" + lines)
	}
	return f
}
