package split

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"

	"github.com/cleave-cri/cleave/snapshot/split/fence"
)

// maxKeyBytes is the longest accepted key; the database could hold 32 KiB.
const maxKeyBytes = 8 << 10

// labelParentChain is the label that containerd's unpacker sets on every layer
// but the lowest (CTD-24, CTD-34).
const labelParentChain = "containerd.io/snapshot/parent-chain-id"

// scopedKey matches the names that containerd's metadata layer gives to
// snapshots of a backend: namespace, number, the caller's key (CTD-23).
var scopedKey = regexp.MustCompile(`(?s)^([^/]+)/[0-9]+/(.*)$`)

// extractionKey matches the caller's key of a layer that is being unpacked
// (CTD-24). No container name can match: it has no space.
var extractionKey = regexp.MustCompile(`^extract-[^ /]+ (sha256:[0-9a-f]{64})$`)

// splitKey splits a key into namespace and the caller's key. A key without a
// namespace is returned as the caller's key.
func splitKey(key string) (namespace, own string) {
	m := scopedKey.FindStringSubmatch(key)
	if m == nil {
		return "", key
	}
	return m[1], m[2]
}

// checkKey rejects keys that are not served.
func checkKey(key string, namespaces []string) error {
	if key == "" || len(key) > maxKeyBytes {
		return classed(errdefs.ErrInvalidArgument, "a key has 1 to %d bytes, this one %d", maxKeyBytes, len(key))
	}
	if len(namespaces) == 0 {
		return nil
	}
	if namespace, _ := splitKey(key); !slices.Contains(namespaces, namespace) {
		return classed(errdefs.ErrInvalidArgument, "key %q is of the namespace %q; this snapshotter serves only %s: add it to its configuration or use another snapshotter",
			key, namespace, strings.Join(namespaces, ", "))
	}
	return nil
}

// placeOf decides on which root a new snapshot is created, by the form of its
// key (CTD-26). Pods and images can set labels (CTD-25), so a label alone never
// moves anything to the image root: it has to match the key. containerd's client
// unpacks without the label, as for `ctr images import --local` (pkg/rootfs/apply.go).
func placeOf(kind snapshots.Kind, key string, labels map[string]string) fence.Role {
	_, own := splitKey(key)
	m := extractionKey.FindStringSubmatch(own)
	if kind == snapshots.KindActive && m != nil && cmp.Or(labels[snapshots.LabelSnapshotRef], m[1]) == m[1] {
		return fence.Image
	}
	return fence.Container
}
