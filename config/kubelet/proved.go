package kubelet

import "fmt"

// provedFrom and provedTo are the minor versions of kubelets that mode crio was tested with, as in
// docs/compatibility.md. They are for messages, and decide nothing.
const provedFrom, provedTo = 34, 38

// provedPrerelease completes the name of provedTo while only a pre-release of it was tested.
const provedPrerelease = ".0-rc.0"

// ProvedWithCRIO says whether mode crio was tested with a kubelet of this version.
func (v Version) ProvedWithCRIO() bool {
	return v.Known() && v.Major == 1 && v.Minor >= provedFrom && v.Minor <= provedTo
}

// ProvedRange names the versions that mode crio was tested with.
func ProvedRange() string {
	return fmt.Sprintf("v1.%d to v1.%d%s", provedFrom, provedTo, provedPrerelease)
}
