package inventory

import (
	"slices"
	"strings"
)

// k3s and rke2 have these labels on an image for as long as a file in their folder of images has it (k3s,
// pkg/agent/containerd: labelImages, clearLabels).
const labelK3s, labelRKE2 = "io.cattle.k3s.pinned", "io.cattle.rke2.pinned"

// notRepullable says why an image can't be pulled again; empty if it can. reached
// are the nodes that its records lead to. Deletions depend on it, so a single doubt
// is enough:
//   - Every blob of the image in the store came from a registry, also those for
//     other platforms. Its own layers need not: a pull skips those that the node has
//     already, and a registry that serves a manifest has its layers.
//   - None of its records was imported. The blobs' labels don't show that: k3s and
//     rke2 give those of a pull to what they import.
//   - It was pulled by each of its names. An image that was tagged by hand can be
//     pulled by other names, but not by this one.
//   - Its index, manifest and configuration came from one repository.
func (s *store) notRepullable(g *group, reached []int32) (why string) {
	if len(g.documents) == 0 {
		return "its manifest or configuration is not in the store"
	}
	for _, node := range reached {
		if o := s.objects[node]; o.kind == nodeBlob {
			b := &s.contents.Namespaces[o.namespace].Blobs[o.index]
			if !b.pulled() && !slices.ContainsFunc(g.layers, func(l Descriptor) bool { return l.Digest == b.Digest }) {
				return "its blob " + b.Digest + " came from no registry"
			}
		}
	}
	n := s.objects[g.records[0]].namespace
	for _, node := range g.records {
		switch r := s.record(node); {
		case r.Imported:
			return "it was imported from an archive"
		case r.Labels[labelK3s] != "" || r.Labels[labelRKE2] != "":
			return "k3s or rke2 has preloaded it"
		case !s.pulledAs(n, g, r):
			return "nothing shows that it was pulled by its name " + r.Name
		}
	}
	why = "it came from no registry"
	for _, node := range g.records {
		found, _ := s.resolve(n, s.record(node).Target) // there may be several indexes with the same image
		for _, source := range s.blob(n, s.record(node).Target).Sources() {
			host, repository, _ := strings.Cut(source, "/")
			if why = s.notFrom(n, &found, host, repository); why == "" {
				return ""
			}
		}
	}
	return why
}

// pulledAs says whether a pull has made a record of an image.
func (s *store) pulledAs(n int32, g *group, r *Record) bool {
	target := s.blob(n, r.Target)
	host, repository := repositoryOf(r.Name)
	_, digest, byDigest := strings.Cut(r.Name, "@")
	switch {
	case host == "": // its ID, or Docker's name for an image that has lost its tag
		return r.Name == g.documents[len(g.documents)-1] || digest == r.Target
	case !target.from(host, repository):
		return false
	case byDigest:
		return digest == r.Target
	}
	// Labels have no tags. But each pull labels the target anew, and then records its tag before any other name. That
	// proves the tags of the first and the last pull. One in between may have been made by hand.
	return !slices.ContainsFunc(g.records, func(node int32) bool {
		other := s.record(node)
		if moved := r.CreatedAt.Before(target.CreatedAt); moved { // its time is that of another image, so only a lack of other tags proves it
			return other != r && other.Target == r.Target && !strings.Contains(other.Name, "sha256:")
		}
		return other.Target == r.Target && other.CreatedAt.Before(r.CreatedAt) && (r.CreatedAt.Before(target.UpdatedAt) || other.CreatedAt.After(target.UpdatedAt))
	})
}

// notFrom says which document of an image was not pulled from a repository; empty if
// all were.
func (s *store) notFrom(n int32, g *group, host, repository string) string {
	for _, digest := range g.documents {
		if !s.blob(n, digest).from(host, repository) {
			return "blob " + digest + " was not pulled from " + host + "/" + repository
		}
	}
	return ""
}

// References are the digests of the blobs that a blob refers to, by its labels.
func (b *Blob) References() (out []string) {
	for label, value := range b.Labels {
		if named(label, labelContentRef) {
			out = append(out, value)
		}
	}
	return out
}

// pulled says whether a blob came from a registry.
func (b *Blob) pulled() bool {
	for label, value := range b.Labels {
		if strings.HasPrefix(label, LabelSource) && value != "" {
			return true
		}
	}
	return false
}

// Sources are the repositories from which a blob was pulled, as "host/path", sorted.
func (b *Blob) Sources() (out []string) {
	for label, paths := range b.Labels {
		if host, ok := strings.CutPrefix(label, LabelSource); ok {
			for path := range strings.SplitSeq(paths, ",") {
				out = append(out, host+"/"+path)
			}
		}
	}
	slices.Sort(out)
	return out
}

// from says whether a blob was pulled from a repository.
func (b *Blob) from(host, repository string) bool {
	return b != nil && slices.Contains(strings.Split(b.Labels[LabelSource+host], ","), repository)
}

// repositoryOf splits a name such as host:5000/path/name:tag, with or without tag
// and digest; the result is empty for a name without a repository. The registry's
// name is returned without its port, as in labels (containerd,
// core/remotes/docker/handler.go).
func repositoryOf(name string) (host, repository string) {
	name, _, _ = strings.Cut(name, "@")
	host, repository, ok := strings.Cut(name, "/")
	if !ok {
		return "", ""
	}
	if port := strings.LastIndexByte(host, ':'); port >= 0 && !strings.HasSuffix(host, "]") {
		host = host[:port]
	}
	host = strings.TrimSuffix(strings.TrimPrefix(host, "["), "]")
	if tag := strings.LastIndexByte(repository, ':'); tag >= 0 {
		repository = repository[:tag]
	}
	return host, repository
}
