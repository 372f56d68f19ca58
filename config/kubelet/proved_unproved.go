//go:build unproved

package kubelet

// The compatibility matrix tests the versions, so its program reports a split to every version that
// supports one at all.
const provedFrom, provedTo = firstSplit, 1 << 20

const provedPrerelease = ""
