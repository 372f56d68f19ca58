package systemd

import "fmt"

// DisksCommand is the command of cleave that mounts containerd's folders from other disks.
const DisksCommand = "mount-disks"

// DisksDropIn returns the drop-in that runs [DisksCommand] before each start of a unit. The unit is started again until that
// succeeds, so a disk may come late. Requiring its mount unit instead would leave the node down after one timeout.
func DisksDropIn(unit, executable, stateDir string) (File, error) {
	if err := checkPaths(executable, stateDir); err != nil {
		return File{}, err
	}
	return File{Name: unit + ".d/52-cleave-disks.conf", Content: fmt.Appendf(nil, head+`
[Unit]
StartLimitIntervalSec=0

[Service]
ExecStartPre=+%s %s --state-dir=%s
Restart=always
# At the first boot of a prebuilt image it copies all images.
TimeoutStartSec=30min
`, executable, DisksCommand, stateDir)}, nil
}

// RootsDropIn is the drop-in of [DropIns] by which the split snapshotter requires the mounts of its roots. [DisksDropIn] replaces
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
