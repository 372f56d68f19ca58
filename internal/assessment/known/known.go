// Package known says what the data in a well-known folder is, whether it may go, and how to shrink it. It goes by names
// alone, so it needs neither the data's service nor its pod. That is enough for advice, but no proof for a deletion.
package known

import (
	"path"
	"strings"
)

// Data is what is known of a folder.
type Data struct {
	// Name says what it is, such as "etcd's data" or "claim shop/db".
	Name string `json:"name"`
	// Kind is the plural for several of its kind, such as "claims"; empty if a node has only one.
	Kind string `json:"kind,omitempty"`
	// Root is the folder that has all of it.
	Root string `json:"root"`
	// Keep says that it must not be deleted by hand.
	Keep bool `json:"keep"`
	// Ask says how to make it smaller. It is a clause that can stand alone.
	Ask string `json:"ask"`
}

// Mark says in a few words whether it may go.
func (d Data) Mark() string {
	if d == Outside() {
		return "on its host"
	}
	if d.IsBackups() {
		return "may be the only copy"
	}
	if d.Keep {
		return "do not delete"
	}
	return "can be cleaned up"
}

const (
	keep, mayGo = true, false

	largerDisk = "the cluster needs it: enlarge the disk"
	askStorage = "delete the volumes that `kubectl get pv` shows as Released, if their data is not needed"
	askOwner   = "ask the owner of the claim; `kubectl get pv` says whether it is still bound"

	// A volume is named after its folder.
	volume = "volume"
	uid    = "????????-????-????-????-????????????"
)

// table is searched from the top, so a folder comes before those that contain it. folders are patterns of [path.Match],
// with spaces between them. One without a leading slash matches at any depth, because such data is often moved to
// another disk. What may go is recognized only in its usual place.
var table = [...]struct {
	folders, name string
	keep          bool
	ask           string
}{
	{"var/lib/longhorn longhorn*/replicas replicas/pvc-" + uid + "-????????", "Longhorn's data", keep, "`kubectl get orphans.longhorn.io -A` lists the replicas that no volume needs"},
	{"pvc-*_*_* *pvc-" + uid + " rancher/k3s/storage/* opt/local-path-provisioner/* openebs/local/* microk8s/common/default-storage/* hostpath-provisioner/*/*", volume, keep, askOwner},
	{"var/openebs", "OpenEBS's data", keep, askStorage},
	{"var/lib/rook var/lib/ceph", "Ceph's data", keep, askStorage},
	{"var/lib/linstor var/lib/piraeus*", "LINSTOR's data", keep, askStorage},
	{"rancher/*/server/db/snapshots rke/etcd-snapshots", "etcd's backups", keep, "keep fewer, as with etcd-snapshot-retention, or move old ones off the node"},
	{"var/lib/etcd server/db/etcd k0s/etcd etcd*/member member/snap member/wal", "etcd's data", keep, "`etcdctl compact` and `etcdctl defrag` shrink it"},
	{"rancher/*/agent/images var/lib/k0s/images", "air-gap images", keep, "the node imports them when it starts: move those of earlier versions off the node"},
	{"var/lib/containerd rancher/*/agent/containerd k0s/containerd", Containerd, keep, "`cleave prune` deletes what is unused"},
	{"var/lib/kubelet k0s/kubelet", "the kubelet's data", keep, "it has the volumes of pods; `cleave orphans` lists what is left over"},
	{"rancher/k3s", "k3s's data", keep, largerDisk},
	{"rancher/rke2", "rke2's data", keep, largerDisk},
	{"var/lib/k0s", "k0s's data", keep, largerDisk},
	{"var/snap/microk8s", "MicroK8s's data", keep, largerDisk},
	{"var/lib/docker .local/share/docker", Docker, keep, "`docker system df` says what Docker can free"},
	{"var/lib/containers/storage", Podman, keep, "`podman system df` says what is unused"},
	{"var/lib/buildkit .local/share/buildkit", BuildKit, keep, "`buildctl prune` shrinks it"},
	{"var/lib/postgresql var/lib/pgsql var/lib/mysql var/lib/mongo*", "database files", keep, "shrink them with the database's own commands"},
	{"log/audit log/kube*/audit log/kube-audit", "audit logs", keep, "archive old ones elsewhere; --audit-log-maxbackup, or num_logs in auditd.conf, limits them"},
	{"/var/lib/snapd", "snaps", keep, "`snap list --all` shows the disabled revisions, which `snap remove --revision` deletes"},
	{"/var/log/journal", "the journal", mayGo, "`journalctl --vacuum-size` deletes old entries, and SystemMaxUse in journald.conf limits it"},
	{"/var/lib/systemd/coredump /var/lib/apport/coredump /var/crash", "crash dumps", mayGo, "they are only needed to debug those crashes"},
	{"/var/cache/apt /var/cache/dnf /var/cache/yum", "the package cache", mayGo, "`apt-get clean` or `dnf clean all` empties it"},
}

// Lookup returns the data that a file or folder is, or is a part of. The path is absolute and clean.
// For a copy in a directory that is named like one of backups, it returns that directory as [Backups].
func Lookup(file string) (_ Data, ok bool) {
	d, above, ok := match(file)
	if copies, ok := backupsAmong(above); ok {
		return copies, true
	}
	return d, ok
}

// match returns the data of the first row that matches a path, and the names of the directories above the match.
func match(file string) (_ Data, above []string, ok bool) {
	names := strings.Split(file, "/")
	for _, row := range &table {
		for pattern := range strings.FieldsSeq(row.folders) {
			from, end := find(names, pattern)
			if end == 0 {
				continue
			}
			d := Data{Name: row.name, Root: strings.Join(names[:end], "/"), Keep: row.keep, Ask: row.ask}
			if row.name == volume {
				d.Name, d.Kind = volumeName(names[end-1])
			}
			return d, names[:from], true
		}
	}
	return Data{}, nil, false
}

// SameAs says that two roots are parts of one thing, as Longhorn's replicas or backups in one folder are. The same name
// alone does not: one may be another instance.
func (d Data) SameAs(other Data) bool {
	parent := path.Dir(d.Root)
	if d.Name != other.Name || parent != path.Dir(other.Root) {
		return false
	}
	if d.IsBackups() {
		return parent != "/"
	}
	return path.Base(parent) == "replicas" || path.Base(parent) == "member"
}

// find returns the range of the first names that match a pattern; end is 0 if none do.
func find(names []string, pattern string) (from, end int) {
	for from := range names {
		for i, rest := from, pattern; i < len(names); i++ {
			element, after, more := strings.Cut(rest, "/")
			if ok, err := path.Match(element, names[i]); err != nil || !ok {
				break
			}
			if rest = after; !more {
				return from, i + 1
			}
		}
	}
	return 0, 0
}

// volumeName names the volume in a folder. local-path calls its folders VOLUME_NAMESPACE_CLAIM.
func volumeName(folder string) (name, kind string) {
	if parts := strings.Split(folder, "_"); len(parts) == 3 {
		return "claim " + parts[1] + "/" + parts[2], "claims"
	}
	return "persistent volume " + folder, "persistent volumes"
}

// Claim is namespace/name if the data is that of one claim.
func (d Data) Claim() (name string, ok bool) {
	if name, ok = strings.CutPrefix(d.Name, "claim "); !ok {
		return "", false
	}
	return name, true
}
