package inventory

import (
	"slices"
	"strings"
)

// notRepullable says why an image can't be pulled again; empty if it can. reached
// are the nodes that its records lead to. Deletions depend on it, so a single doubt
// is enough:
//   - Every blob of the image in the store came from a registry, also those for
//     other platforms.
//   - It was pulled from the repository of each of its names. An image that was
//     tagged by hand can be pulled by other names, but not by this one.
//   - One of its names has its digest, since a tag may lead to another image by
//     now, and all that this node needs of it came from there.
func (s *store) notRepullable(g *group, reached []int32) (why string) {
	if len(g.documents) == 0 {
		return "its manifest or configuration is not in the store"
	}
	for _, node := range reached {
		if o := s.objects[node]; o.kind == nodeBlob {
			if b := &s.contents.Namespaces[o.namespace].Blobs[o.index]; !b.pulled() {
				return "its blob " + b.Digest + " came from no registry"
			}
		}
	}
	why = "it has no digest in a repository"
	pulled := false
	n := s.objects[g.records[0]].namespace
	for _, node := range g.records {
		r := s.record(node)
		host, repository := repositoryOf(r.Name)
		if host == "" {
			continue // a name without a repository, such as an ID
		}
		if !s.blob(n, r.Target).from(host, repository) {
			return "it was not pulled by its name " + r.Name
		}
		if _, _, digest := repoDigest(r.Name); digest == r.Target && !pulled {
			found := *g
			if digest != g.documents[0] { // another index with the same image
				found, _ = s.resolve(n, digest)
			}
			why = s.notFrom(n, &found, host, repository)
			pulled = why == ""
		}
	}
	return why
}

// notFrom says which part of an image was not pulled from a repository; empty if
// all were. A layer may come from another repository of the same registry, which
// then has it too; documents may not.
func (s *store) notFrom(n int32, g *group, host, repository string) string {
	for _, digest := range g.documents {
		if !s.blob(n, digest).from(host, repository) {
			return "blob " + digest + " was not pulled from " + host + "/" + repository
		}
	}
	for _, l := range g.layers {
		// A layer without a blob was discarded after it was unpacked, or never
		// needed.
		if b := s.blob(n, l.Digest); b != nil && b.Labels[LabelSource+host] == "" {
			return "layer " + l.Digest + " was not pulled from " + host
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

// repoDigest splits a name such as host:5000/path/name@sha256:... digest is empty
// for any other.
func repoDigest(name string) (host, repository, digest string) {
	name, digest, ok := strings.Cut(name, "@")
	if !ok {
		return "", "", ""
	}
	host, repository = repositoryOf(name)
	if host == "" {
		return "", "", ""
	}
	return host, repository, digest
}
