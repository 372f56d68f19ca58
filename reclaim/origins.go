package reclaim

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/snapshot/inventory"
	"github.com/cleave-cri/cleave/snapshot/registry"
)

const (
	// urgentWait is how long a plan waits for registries while its disk is filling.
	urgentWait = 300 * time.Millisecond
	// Registries are asked ahead once less than one aheadShare of the disk of images is left above its line.
	aheadShare = 10
)

// Registries say whether they have images; [registry.Checker] implements it.
type Registries interface {
	Check(context.Context, []registry.Name) map[registry.Name]registry.Answer
}

// FailingPulls are the images for which the node's pods wait.
type FailingPulls struct {
	// Unanswered are those whose registry does not answer, Refused those that it lacks or denies.
	Unanswered, Refused []string
}

// origin says whether an image can be pulled again.
type origin struct {
	// kind is [PullableImages], [UncheckedImages] or [UnpullableImages].
	kind Kind
	// doubt is what speaks against it, or was not checked; empty if its registry has it.
	doubt string
	// unknown says that an answer might have made it a lesser loss.
	unknown bool
}

// evidence is what is known about some images besides containerd's records.
type evidence struct {
	// answers is nil if registries are not to be asked.
	answers map[registry.Name]registry.Answer
	// down are registries. refused are repositories, and whole names.
	down, refused map[string]bool
	// collects says that the kubelet is known to delete unused images as a routine.
	collects bool
}

// evidenceFor gathers that for some images of the CRI.
func (r *Reclaimer) evidenceFor(ctx context.Context, p *inventory.Picture, images []inventory.Image) evidence {
	s := r.Node.Settings()
	e := evidence{down: map[string]bool{}, refused: map[string]bool{}, collects: s != nil && ImagePolicy(*s).Runs()}
	var names []registry.Name
	for _, image := range images {
		if image.Repullable && image.Namespace == r.Namespace {
			names = append(names, pullNames(p.Records(image.Key))...)
		}
	}
	if r.Registries != nil {
		e.answers = r.Registries.Check(ctx, names)
	}
	if r.FailingPulls == nil || len(names) == 0 {
		return e
	}
	failing := r.FailingPulls()
	for _, name := range slices.Concat(failing.Unanswered, failing.Refused) {
		switch ref, err := reference.ParseDockerRef(name); {
		case err != nil:
		case slices.Contains(failing.Unanswered, name):
			e.down[reference.Domain(ref)] = true
		default:
			e.refused[ref.Name()], e.refused[ref.String()] = true, true
		}
	}
	return e
}

// pullNames are the names by which a pod may ask for an image: its tags, or else those with a digest.
func pullNames(records []inventory.Record) []registry.Name {
	var tags, digests []registry.Name
	for _, r := range records {
		switch name := (registry.Name{Name: r.Name, Digest: r.Target}); {
		case !strings.Contains(r.Name, "/"): // its ID
		case strings.Contains(r.Name, "@"):
			digests = append(digests, name)
		default:
			tags = append(tags, name)
		}
	}
	if len(tags) > 0 {
		return tags
	}
	return digests
}

// origin is that of an image's most doubtful name.
func (e evidence) origin(p *inventory.Picture, image inventory.Image) origin {
	if !image.Repullable {
		return origin{kind: UnpullableImages}
	}
	worst := origin{kind: PullableImages}
	for _, name := range pullNames(p.Records(image.Key)) {
		switch o := e.ofName(name); {
		case o.kind == UnpullableImages:
			return o
		case o.kind == UncheckedImages, worst.doubt == "":
			worst = o
		}
	}
	return worst
}

func (e evidence) ofName(name registry.Name) origin {
	repository, _, _ := strings.Cut(name.Name, "@")
	ref, err := reference.ParseNormalizedNamed(repository)
	if err != nil {
		return origin{kind: UnpullableImages, doubt: "the name is not valid for a pull"}
	}
	host, answer := reference.Domain(ref), e.answers[name]
	switch {
	case e.down[host]:
		return origin{UnpullableImages, host + " does not answer the pull of a pod", true}
	case e.refused[name.Name], e.refused[ref.Name()] && (answer == registry.Private || answer == registry.NotAsked):
		return origin{kind: UnpullableImages, doubt: "a pod fails to pull from " + ref.Name()}
	case answer == registry.Present, e.answers == nil:
		return origin{kind: PullableImages}
	case answer == registry.Missing:
		return origin{kind: UnpullableImages, doubt: "not found at " + host}
	case answer == registry.Unreachable:
		return origin{UnpullableImages, host + " can't be reached", true}
	case answer == registry.Unreadable:
		return origin{UncheckedImages, "not checked: containerd's configuration, its hosts.toml for " + host + " or a certificate in that can't be read", true}
	case answer == registry.Unknown:
		return origin{UncheckedImages, "not checked: no answer from " + host + " yet", true}
	}
	// No answer can be had. Where the kubelet may delete the image on any day, the node relies on the registry anyway.
	doubt := "not checked: " + host + " needs credentials"
	if answer == registry.NotAsked {
		doubt = "not checked: containerd has no registry.config_path, so its way to " + host + " is unknown"
	}
	if !e.collects {
		return origin{UncheckedImages, doubt + ", and the kubelet's image collection is off or unknown", true}
	}
	return origin{kind: PullableImages, doubt: doubt}
}

// addOrigins adds the origin to the facts of each image that has no user. It stops waiting for registries when urgent says so.
func (r *Reclaimer) addOrigins(ctx context.Context, p *inventory.Picture, facts map[string]ImageFacts, urgent func() bool) {
	unused := slices.DeleteFunc(slices.Clone(p.Images), func(i inventory.Image) bool {
		_, listed := facts[i.ID]
		return !listed || i.Namespace != r.Namespace || i.Pinned || len(i.Users) > 0
	})
	var e evidence
	for late := true; late; {
		waiting, cancel := context.WithTimeout(ctx, urgentWait)
		e = r.evidenceFor(waiting, p, unused)
		late = waiting.Err() != nil && ctx.Err() == nil && !urgent()
		cancel()
	}
	for _, image := range unused {
		f := facts[image.ID]
		f.origin = e.origin(p, image)
		facts[image.ID] = f
	}
}

// filling returns a function that says whether a filesystem has lost a thousandth of its space or inodes since it was measured.
func (r *Reclaimer) filling(signal engine.Signal, then fsstats.Filesystem) func() bool {
	return func() bool {
		now, err := r.Node.Filesystem(signal)
		had, limited := then.InodesUsed()
		has, _ := now.InodesUsed()
		return err != nil || now.UsedBytes > then.UsedBytes+then.CapacityBytes/1000 || limited && has > had+*then.InodesTotal/1000
	}
}

// askAhead has the registries asked about the unused images of a disk that is near its line: a shortage leaves little time for that.
func (r *Reclaimer) askAhead(ctx context.Context, signal engine.Signal) {
	f, err := r.Node.Filesystem(signal)
	if r.Registries == nil || err != nil || -r.Node.Lacks(signal) > int64(f.CapacityBytes/aheadShare) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	p, err := r.Store.Picture(ctx, time.Minute, nil)
	if cancel(); err == nil { // the questions outlast their context, and are not waited for
		r.evidenceFor(ctx, p, slices.DeleteFunc(slices.Clone(p.Images), func(i inventory.Image) bool { return i.Pinned || len(i.Users) > 0 }))
	}
}
