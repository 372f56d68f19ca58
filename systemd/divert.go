package systemd

import "fmt"

const (
	// Kubelet is the usual unit of a kubelet.
	Kubelet = "kubelet.service"
	// Divert is the unit that connects a kubelet in mode crio to the runtime while calls pass through, and back to cleave afterwards.
	Divert = "cleave-divert-kubelet.service"
	// DivertDropIn is the file by which it does that. It sorts after all others, and is gone after a boot, as is a bypass.
	DivertDropIn = "/run/systemd/system/" + Kubelet + ".d/zz-cleave-bypass.conf"
)

const divertUnit = `
[Unit]
Description=Connect the kubelet to containerd while cleave passes calls through, and back afterwards
Documentation=https://github.com/cleave-cri/cleave/blob/main/docs/crio.md
After=` + Service + ` ` + Passthrough + `
StartLimitIntervalSec=0

[Service]
Type=exec
ExecStart=%s bypass --divert-kubelet=%s
`

// DivertUnits returns [Divert], and the drop-ins that start it with cleave and with the pass-through. runtime is the path of
// the runtime's socket.
func DivertUnits(executable, runtime string) ([]File, error) {
	if err := checkPaths(executable, runtime); err != nil {
		return nil, err
	}
	wants := func(unit string) File {
		return File{Name: unit + ".d/54-cleave-divert.conf", Content: []byte(head + "\n[Unit]\nWants=" + Divert + "\n")}
	}
	return []File{{Name: Divert, Content: fmt.Appendf(nil, head+divertUnit, executable, runtime)}, wants(Service), wants(Passthrough)}, nil
}
