//go:build !unproved

package kubelet

// provedFrom and provedTo are the minor versions of kubelets that mode crio was tested with, as in
// docs/compatibility.md.
const provedFrom, provedTo = 34, 38

// provedPrerelease completes the name of provedTo while only a pre-release of it was tested.
const provedPrerelease = ".0-rc.0"
