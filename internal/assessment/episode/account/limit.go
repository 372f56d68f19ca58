package account

import (
	"fmt"
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment/episode"
)

// limit tells of an eviction for a limit of the pod's own.
func (t *teller) limit() {
	if t.e.Rule == episode.SomeLimit {
		if slices.Contains(t.e.Sources, episode.FromJournal) {
			t.inferred("The kubelet evicted it without trying to reclaim anything, which it does only for a pod's own limits.")
		}
		only := t.spec.OnlyLimit(t.e.Reason)
		if t.own && only.Rule != episode.SomeLimit {
			t.e.Reason = only
			t.inferred("Its spec has no other limit that it can have exceeded first.")
		} else if only.Rule != episode.SomeLimit { // people raise a limit after an eviction
			t.inferred("Unless the template has changed since, it was evicted %s.", because(only))
		}
	}
	switch t.e.Rule {
	case episode.VolumeLimit:
		t.volumeLimit()
	case episode.ContainerLimit:
		t.containerLimit()
	case episode.PodLimit:
		t.podLimit()
	default:
		t.lost("Which limit it was: the pod's, a container's or an emptyDir's.")
		t.change("Check resources.limits.ephemeral-storage of each container and sizeLimit of each emptyDir, in %s. Raise the one that is too low, or write less.", t.template())
	}
	t.inferred("Free space on the node and other pods played no part, so the same would happen on any node.")
	if t.e.Had == "" {
		t.lost("How much it would have needed, and for which files: they were deleted at the eviction.")
	}
}

func (t *teller) volumeLimit() {
	t.recorded("The limit is spec.volumes[%s].emptyDir.sizeLimit.", t.e.Subject)
	for _, v := range t.spec.VolumesOf(episode.EmptyDir, episode.MemoryDir) {
		if v.Name == t.e.Subject {
			t.fromSpec("That %s is mounted at %s.", v.Kind, v.MountPath)
		}
	}
	t.change("Raise that sizeLimit in %s, or write less there. For data that is large or has to last, use a PersistentVolumeClaim.", t.template())
}

func (t *teller) containerLimit() {
	c := episode.Container{Name: t.e.Subject, LimitBytes: t.e.LimitBytes}
	if t.spec != nil {
		if i := slices.IndexFunc(t.spec.Containers, func(o episode.Container) bool { return o.Name == c.Name }); i >= 0 {
			c.Init, c.Defaulted, c.Extra = t.spec.Containers[i].Init, t.spec.Containers[i].Defaulted, t.spec.Containers[i].Extra
		}
	}
	// The message has the sum. Another pod's devices may add more than the evicted pod's whole limit.
	if extra := c.Extra.LimitBytes; extra > 0 && extra < c.LimitBytes {
		c.LimitBytes -= extra
		t.fromSpec("The limit is %s, plus %s.", field(c), fromDevices(extra))
	} else {
		t.recorded("The limit is %s.", field(c))
	}
	t.inferred("That limit counts the container's logs, with the rotated ones, and its writable layer unless images have a disk of their own. It does not count volumes.")
	t.change("Set a higher limit for container %s in %s, or have it log and write less.", c.Name, t.template())
}

func (t *teller) podLimit() {
	t.inferred("The pod's limit is the sum of its containers' limits, or an init container's if that is higher. It counts all their writable layers and logs, and also all emptyDirs on disk, whatever their sizeLimit.")
	if t.spec == nil {
		t.change("Raise resources.limits.ephemeral-storage of its containers in %s, or write less.", t.template())
		return
	}
	extra := t.spec.Extra.LimitBytes
	specified := t.e.LimitBytes - extra // the message has the sum
	ofOneContainer := slices.ContainsFunc(t.spec.Containers, func(c episode.Container) bool { return c.LimitBytes == specified })
	if !t.own && !ofOneContainer && t.spec.LimitBytes() != specified {
		changed := "the template has changed since"
		if extra > 0 {
			changed += ", or its devices add another amount"
		}
		t.inferred("%s has other limits, so %s.", t.spec.Name, changed)
		t.change("Check that the sum of resources.limits.ephemeral-storage in %s covers all that the pod writes.", t.template())
		return
	}
	var limited, unlimited []string
	for _, c := range t.spec.Containers {
		switch lasting := !c.Init || c.Sidecar; {
		case c.LimitBytes > 0 && (lasting || t.spec.LimitBytes() < specified): // an init container's counts if it is higher
			limited = append(limited, field(c))
		case lasting:
			unlimited = append(unlimited, c.Name)
		}
	}
	if extra > 0 {
		limited = append(limited, fromDevices(extra))
	}
	if len(limited) > 0 {
		t.fromSpec("The limit comes from %s.", list(limited))
	}
	if len(unlimited) > 0 {
		t.inferred("There is no limit for container %s. That adds nothing to the sum, yet its files count.", list(unlimited))
	}
	init := slices.IndexFunc(t.spec.Containers, func(c episode.Container) bool {
		return c.Init && !c.Sidecar && c.LimitBytes > t.spec.LimitBytes()
	})
	switch {
	case init >= 0:
		t.change("Raise the limit of init container %s in %s. It has to cover all that the pod writes, also after that container has ended.", t.spec.Containers[init].Name, t.template())
	case len(unlimited) > 0:
		t.change("Set resources.limits.ephemeral-storage for container %s too, in %s, and raise the others if need be: the sum has to cover all that the pod writes.", list(unlimited), t.template())
	default:
		t.change("Set a higher resources.limits.ephemeral-storage in %s, or write less.", t.template())
	}
	if dirs := t.spec.VolumesOf(episode.EmptyDir); len(dirs) > 0 {
		t.change("Leave room in that limit for %s, or use a PersistentVolumeClaim there, which does not count.", volumes(dirs))
	}
}

// fromSpec adds a fact of the spec, which is recorded only if that is the pod's own.
func (t *teller) fromSpec(format string, args ...any) {
	if t.own {
		t.recorded(format, args...)
	} else {
		t.inferred(format, args...)
	}
}

// fromDevices names the part of a limit that is in no spec (LSE-13).
func fromDevices(bytes int64) string {
	return size(bytes) + " that its devices add (DRA, status.extraNodeAllocatableResources)"
}

// field is where a container's limit stands.
func field(c episode.Container) string {
	kind, origin := "containers", ""
	if c.Init {
		kind = "initContainers"
	}
	if c.Defaulted {
		origin = ", the default of a LimitRange in its namespace"
	}
	return fmt.Sprintf("spec.%s[%s].resources.limits.ephemeral-storage (%s%s)", kind, c.Name, size(c.LimitBytes), origin)
}
