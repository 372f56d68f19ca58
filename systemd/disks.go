package systemd

import "fmt"

// DisksCommand is the command of cleave that mounts containerd's folders from other disks.
const DisksCommand = "mount-disks"

// DiskUsers are the units of a node whose containerd has files on other disks.
type DiskUsers struct {
	// Containerd is its unit. Kubelet is that of a kubelet that uses cleave; empty if there is none.
	Containerd, Kubelet string
	// Snapshotter says that the node has the split snapshotter.
	Snapshotter bool
}

const disksDropInName = "52-cleave-disks.conf"

// mountsDisks runs [DisksCommand] before each start of a unit. The unit is started again until that succeeds, so a disk may
// come late. Requiring its mount unit instead would leave the node down after one timeout.
const mountsDisks = `StartLimitIntervalSec=0

[Service]
ExecStartPre=+/bin/sh -c '%[1]s version >/dev/null || { echo "<3>no pod can start: %[1]s mounts the disks of containerd, and does not run: install it again"; exit 1; }'
ExecStartPre=+%[1]s ` + DisksCommand + ` --state-dir=%[2]s
Restart=always
# At the first boot of a prebuilt image it copies all images.
TimeoutStartSec=30min
`

// startsCleave is for the kubelet. Wants= would end a bypass at each of its starts.
const startsCleave = `
[Service]
ExecStartPre=-+/bin/sh -c 'systemctl is-active ` + Passthrough + ` | grep -qx inactive && systemctl --quiet is-enabled ` + Socket + ` && systemctl start ` + Socket + `'
`

// DisksDropIns returns the drop-ins by which each unit starts what it needs, and releases the disks when containerd stops.
func DisksDropIns(u DiskUsers, executable, stateDir string) (files []File, _ error) {
	if err := checkPaths(executable, stateDir); err != nil {
		return nil, err
	}
	add := func(unit, text string) {
		files = append(files, File{Name: unit + ".d/" + disksDropInName, Content: []byte(head + text)})
	}
	mount := fmt.Sprintf(mountsDisks, executable, stateDir)
	detach := fmt.Sprintf("ExecStopPost=-+%s %s --detach --state-dir=%s\n", executable, DisksCommand, stateDir)
	if u.Snapshotter {
		partOf := "\n[Unit]\nPartOf=" + u.Containerd + "\n"
		add(u.Containerd, "\n[Unit]\nWants="+SnapshotterSocket+"\n"+mount+detach)
		add(SnapshotterService, partOf+mount)
		add(SnapshotterSocket, partOf)
	} else {
		add(u.Containerd, "\n[Unit]\n"+mount+detach)
	}
	if u.Kubelet != "" {
		add(u.Kubelet, startsCleave)
	}
	return files, nil
}

// RootsDropIn is the drop-in of [DropIns] by which the split snapshotter requires the mounts of its roots. [DisksDropIns] replace
// it: while a required mount fails, each connection to the socket has systemd try it again, without a pause.
const RootsDropIn = SnapshotterService + ".d/" + dropInName

// JoinDropIn is the name of the drop-ins of [UntilJoined].
const JoinDropIn = "53-cleave-until-joined.conf"

// UntilJoined returns the drop-ins that keep cleave from starting until a kubelet's configuration file exists. kubeadm refuses
// to choose between containerd's socket and that of mode crio, and it writes that file after it has looked for sockets.
func UntilJoined(kubeletUnit, kubeletConfig string) ([]File, error) {
	if err := checkPaths(kubeletConfig); err != nil {
		return nil, err
	}
	file := func(unit, line string) File {
		return File{Name: unit + ".d/" + JoinDropIn, Content: []byte(head + "# " + FirstBoot + " deletes it.\n\n[Unit]\n" + line + "\n")}
	}
	condition := "ConditionPathExists=" + kubeletConfig
	return []File{file(Socket, condition), file(Service, condition), file(kubeletUnit, "Wants="+Service)}, nil
}
