package reclaim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// The reasons why an image stays.
var (
	errPinned      = errors.New("it is pinned")
	errInUse       = errors.New("it is in use")
	errNotPullable = errors.New("it can't be pulled again")
	errKeep        = errors.New("it is in images.keep")
	errYoung       = errors.New("it is too young")
	errElsewhere   = errors.New("it has next to nothing on this disk")
	errGone        = errors.New("it no longer exists")
	errChanged     = errors.New("it has changed")
)

// ImageFacts are facts about an image from the runtime's own store, beyond the CRI.
type ImageFacts struct {
	// Names are all names of the image, in the form "registry/repository:tag" or with a digest.
	Names []string
	// Pinned images are never deleted; a sandbox's image is one.
	Pinned bool
	// NotPullable says why the image can't be pulled again; empty if it can.
	NotPullable string
	// Users are all users of the image, in any namespace, through the CRI or not.
	Users []string
	// Records are what its deletion removes.
	Records []inventory.Record

	// origin adds what its registry and failing pulls say; zero if they were not asked.
	origin origin
}

// ImageStore is the runtime's own store.
type ImageStore interface {
	// Image reads the present facts about an image, by all names that the CRI has for it. Some may
	// be missing in the store: an interrupted removal leaves an image with the remaining ones.
	Image(ctx context.Context, names []string) (ImageFacts, error)
	// RemoveImage is [snapshot.Store.RemoveImage].
	RemoveImage(ctx context.Context, records []inventory.Record, collect bool) error
	// Ready says whether deletions free space now: while a snapshotter is down, containerd forgets
	// a layer and its files stay (CTD-63).
	Ready(ctx context.Context) error
	// Collect deletes everything that is no longer referenced, and returns when that is done.
	Collect(ctx context.Context) error
}

// ImageLock serialises the deletion of an image with calls that need it. proxy/imagelock implements
// it.
type ImageLock interface {
	// Named says why an image must stay because of calls that named it.
	Named(names []string) error
	// Delete deletes nothing: it fails like Named, or else blocks such calls until release.
	Delete(names []string) (release func(), err error)
	// Blind says why no image may be deleted yet: calls were not watched for long enough.
	Blind() error
	// Removing says whether another program, such as the kubelet, is removing an image.
	Removing() bool
}

// Memory remembers images between two looks.
type Memory interface {
	// Look records the listed images and their users (garbage.Images.Look).
	Look(list []garbage.Listed, users []garbage.ImageUser, began, now time.Time) (garbage.Images, map[string]bool)
}

// Images picks and deletes the unused images of the CRI.
type Images struct {
	CRI     runtimeapi.ImageServiceClient
	Runtime runtimeapi.RuntimeServiceClient
	Store   ImageStore
	Lock    ImageLock
	Memory  Memory
	// Keep are the images that are picked last.
	Keep garbage.Keep

	// Lost, unless nil, is told of the deletion of an image that only its registry or a failing pull spoke against.
	Lost func(name string, why error)

	// withdrawn are such images in the recent plans, by ID.
	withdrawn refusals
	// refused are the images that turned out to be undeletable just before their deletion, by ID.
	refused refusals

	// volumes are the images that are mounted into containers.
	volumes mountCache
}

// refusedFor is how long an image is not picked again after it turned out to be undeletable: the
// facts for a choice may be outdated for that long, and each plan would end at that image.
const refusedFor = time.Minute

// withdrawnFor is longer than any plan takes to be carried out.
const withdrawnFor = time.Hour

// ImageInventory has the facts for a choice, besides the CRI's. It may be some seconds old: changes
// since then are noticed before an image is deleted.
type ImageInventory struct {
	// Facts are the facts about each image, by ID. An image without any stays.
	Facts map[string]ImageFacts
	// Layers are the layers and blobs of each image that take space on the filesystem in question,
	// by ID.
	Layers map[string][]garbage.Layer
	// FreesAlone is what each image frees there by itself, by ID; nil for imagefs. Elsewhere an image is lost
	// for a part of its size, so those go first that free most, and not those that were used longest ago.
	FreesAlone map[string]int64
	// Short says that the filesystem is short, or about to be. Only then are images picked that can't
	// be pulled again, after all others.
	Short bool
	// Spare leaves out the images that would be picked last, because other garbage goes before them.
	Spare bool
	// Routine is for the collection that the kubelet would do too, which spares no image for its registry's answer.
	Routine bool
}

// Choice reads the candidates.
func (im *Images) Choice(ctx context.Context, policy garbage.ImagePolicy, stored ImageInventory, needBytes int64) (record.ImageChoice, error) {
	began := time.Now()
	list, err := im.list(ctx)
	if err != nil {
		return record.ImageChoice{}, err
	}
	users, err := im.users(ctx)
	if err != nil {
		return record.ImageChoice{}, err
	}
	listed := make([]garbage.Listed, 0, len(list))
	for _, image := range list {
		listed = append(listed, garbage.Listed{ID: image.GetId(), SizeBytes: int64(min(image.GetSize(), 1<<62)), Pinned: image.GetPinned()})
	}
	users = byID(users, list)
	c := record.ImageChoice{Policy: policy, Layers: stored.Layers, NeedBytes: needBytes, Began: began, Kept: map[string]string{}}
	c.Known, c.InUse = im.Memory.Look(listed, users, began, time.Now())
	unchecked, last, veryLast := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, image := range list {
		id := image.GetId()
		if c.InUse[id] || image.GetPinned() {
			continue
		}
		if im.Keep.Matches(namesOf(image)[1:]...) {
			last[id] = true
		}
		facts, ok := stored.Facts[id]
		if facts.origin.kind == UnpullableImages && facts.NotPullable == "" {
			if im.withdrawn.add(id, errors.New(facts.origin.doubt), withdrawnFor); !stored.Routine {
				facts.NotPullable = facts.origin.doubt
			}
			veryLast[id] = true
		} else if ok {
			im.withdrawn.add(id, nil, 0)
		}
		if stored.Short && facts.NotPullable != "" {
			veryLast[id], facts.NotPullable = true, ""
		}
		if facts.origin.kind == UncheckedImages {
			unchecked[id] = true
		}
		err := im.refused.of(id)
		switch {
		case err != nil:
		case !ok:
			err = errors.New("it is missing in containerd's store")
		case stored.FreesAlone != nil && len(stored.Layers[id]) == 0:
			err = errElsewhere
		case stored.Spare && last[id]:
			err = errKeep
		default:
			err = stays(facts, im.Lock.Named(slices.Concat(namesOf(image), facts.Names)))
		}
		if err != nil {
			c.InUse[id], c.Kept[id] = true, err.Error()
		}
	}
	c.Known = c.Known.Last(unchecked, began.Add(-time.Duration(len(last)+len(veryLast)))).Last(last, began.Add(-time.Duration(len(veryLast)))).Last(veryLast, began)
	if stored.FreesAlone != nil {
		c.Order = largestFirst(c.Known.Unused(c.InUse), stored.FreesAlone, unchecked, last, veryLast)
	}
	return c, nil
}

// largestFirst orders images by what they free, but leaves some groups at the end, in their order.
func largestFirst(unused []garbage.Image, frees map[string]int64, groups ...map[string]bool) (keys []string) {
	group := func(id string) int {
		for i, g := range slices.Backward(groups) {
			if g[id] {
				return i + 1
			}
		}
		return 0
	}
	slices.SortStableFunc(unused, func(a, b garbage.Image) int {
		return cmp.Or(cmp.Compare(group(a.ID), group(b.ID)), cmp.Compare(frees[b.ID], frees[a.ID]))
	})
	for _, image := range unused {
		keys = append(keys, image.Key())
	}
	return keys
}

// stays is why an image stays; nil if it may go.
func stays(f ImageFacts, named error) error {
	switch {
	case f.Pinned:
		return errPinned
	case len(f.Users) > 0:
		return fmt.Errorf("%w by %s", errInUse, f.Users[0])
	case f.NotPullable != "":
		return fmt.Errorf("%w: %s", errNotPullable, f.NotPullable)
	default:
		return named
	}
}

// byID replaces the names that users have for their images by IDs.
func byID(users []garbage.ImageUser, list []*runtimeapi.Image) []garbage.ImageUser {
	ids := map[string]string{}
	for _, image := range list {
		for _, name := range namesOf(image) {
			ids[name] = image.GetId()
		}
	}
	id := func(name string) string {
		if known, ok := ids[name]; ok {
			return known
		}
		return name
	}
	for i := range users {
		users[i].ImageID = id(users[i].ImageID)
		for j, v := range users[i].Volumes {
			users[i].Volumes[j] = id(v)
		}
	}
	return users
}

// namesOf are all names that the CRI has for an image, its ID first.
func namesOf(image *runtimeapi.Image) []string {
	return slices.Concat([]string{image.GetId()}, image.GetRepoTags(), image.GetRepoDigests())
}

func (im *Images) list(ctx context.Context) ([]*runtimeapi.Image, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	answer, err := im.CRI.ListImages(ctx, &runtimeapi.ListImagesRequest{})
	if err != nil {
		return nil, fmt.Errorf("list images: %w", err)
	}
	return answer.GetImages(), nil
}

// users are the CRI's containers in any state, with a separate user for each name that a container
// has for its image.
func (im *Images) users(ctx context.Context) ([]garbage.ImageUser, error) {
	listing, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	answer, err := im.Runtime.ListContainers(listing, &runtimeapi.ListContainersRequest{})
	if err != nil {
		return nil, fmt.Errorf("list containers: %w", err)
	}
	volumes, err := im.volumes.of(ctx, im.Runtime, answer.GetContainers(), mountedImage)
	if err != nil {
		return nil, err
	}
	var users []garbage.ImageUser
	for _, c := range answer.GetContainers() {
		for _, name := range nonEmpty(c.GetImageId(), c.GetImageRef(), c.GetImage().GetImage()) {
			users = append(users, garbage.ImageUser{ImageID: name, Volumes: slices.Clone(volumes[c.GetId()])})
		}
	}
	return users, nil
}

// mountedImage are the names of the image in a mount, if it is one.
func mountedImage(m *runtimeapi.Mount) []string {
	return nonEmpty(m.GetImage().GetImage(), m.GetImage().GetImageRef())
}

func nonEmpty(names ...string) []string {
	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}

// Run deletes the images of a step. The returned step has the outcome of each; it is valid even
// with an error.
func (im *Images) Run(ctx context.Context, site Site, step record.Step) (record.Step, error) {
	return site.run(ctx, step, func(ctx context.Context, item record.Item) (removal, error) {
		return im.examine(ctx, step, item, site.Short)
	})
}

func (im *Images) examine(ctx context.Context, step record.Step, item record.Item, short func() bool) (_ removal, err error) {
	defer func() { im.refuse(item.ID, err) }()
	choice := step.Images
	if choice == nil {
		return removal{}, errors.New("the step has no choice of images")
	}
	known, ok := choice.Known[item.ID]
	if !ok {
		return removal{}, errors.New("it is not among the candidates")
	}
	if age := time.Since(known.FirstSeen); age < choice.Policy.MinAge {
		return removal{}, fmt.Errorf("%w: it was first seen %s ago", errYoung, age.Round(time.Second))
	}
	ask, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if err := im.Store.Ready(ask); err != nil {
		return removal{}, fmt.Errorf("deleting it now would not free space: %w", err)
	}
	// The lock needs the image's names. Once it is held, no call through the proxy can begin to
	// use the image, and unused checks it again.
	image, err := im.status(ask, known.ID)
	if err != nil {
		return removal{}, err
	}
	facts, err := im.Store.Image(ask, namesOf(image))
	if err != nil {
		return removal{}, fmt.Errorf("read it from containerd's store: %w", err)
	}
	names := slices.Concat(namesOf(image), facts.Names)
	release, err := im.Lock.Delete(names)
	if err != nil {
		return removal{}, err
	}
	defer func() {
		if err != nil {
			release()
		}
	}()
	if err := im.unused(ask, known.ID, names, short); err != nil {
		return removal{}, err
	}
	return removal{
		what:    "image",
		delete:  func(ctx context.Context) error { return im.remove(ctx, known.ID, facts.Records) },
		runGC:   im.Store.Collect,
		release: release,
	}, nil
}

// refuse remembers that an image is undeletable, if the error says so.
func (im *Images) refuse(id string, why error) {
	if errors.Is(why, errPinned) || errors.Is(why, errInUse) || errors.Is(why, errNotPullable) || errors.Is(why, errChanged) {
		im.refused.add(id, why, refusedFor)
	}
}

// unused returns nil if an image is unchanged and has no users. One that can't be pulled again also
// needs short to be true.
func (im *Images) unused(ctx context.Context, id string, names []string, short func() bool) error {
	image, err := im.status(ctx, id)
	if err != nil {
		return err
	}
	if image.GetPinned() {
		return errPinned
	}
	facts, err := im.Store.Image(ctx, namesOf(image))
	if err != nil {
		return fmt.Errorf("read it from containerd's store: %w", err)
	}
	for _, name := range slices.Concat(namesOf(image), facts.Names) {
		if !slices.Contains(names, name) {
			return fmt.Errorf("%w: it has the new name %q", errChanged, name)
		}
	}
	if (facts.NotPullable != "" || im.withdrawn.of(id) != nil) && short != nil {
		if facts.NotPullable = ""; !short() {
			return errEnough
		}
	}
	if err := stays(facts, nil); err != nil {
		return err
	}
	users, err := im.users(ctx)
	if err != nil {
		return err
	}
	for _, u := range users {
		if slices.Contains(names, u.ImageID) || slices.ContainsFunc(u.Volumes, func(v string) bool { return slices.Contains(names, v) }) {
			return fmt.Errorf("%w by a container", errInUse)
		}
	}
	return nil
}

func (im *Images) status(ctx context.Context, id string) (*runtimeapi.Image, error) {
	answer, err := im.CRI.ImageStatus(ctx, &runtimeapi.ImageStatusRequest{Image: &runtimeapi.ImageSpec{Image: id}})
	if err != nil {
		return nil, fmt.Errorf("get its status: %w", err)
	}
	switch got := answer.GetImage(); {
	case got == nil:
		return nil, errGone
	case got.GetId() != id:
		return nil, fmt.Errorf("%w: its ID is now %s", errChanged, got.GetId())
	default:
		return got, nil
	}
}

// remove deletes an image as a prune does, and returns when the CRI has forgotten it.
func (im *Images) remove(ctx context.Context, id string, records []inventory.Record) error {
	if err := im.Store.RemoveImage(ctx, records, true); errors.Is(err, snapshot.ErrChanged) {
		im.refused.add(id, err, refusedFor)
		return fmt.Errorf("%w: %w", ErrStalePlan, err)
	} else if err != nil {
		return fmt.Errorf("remove the image: %w", err)
	}
	if why, names := im.withdrawn.of(id), pullNames(records); why != nil && im.Lost != nil && len(names) > 0 {
		im.Lost(names[0].Name, errors.Unwrap(why)) // without the words of a refusal
	}
	_, err := im.status(ctx, id)
	if err == nil {
		// The CRI's cache follows by events, which may lag. A call that waits for the lock would then skip its pull.
		if _, err = im.CRI.RemoveImage(ctx, &runtimeapi.RemoveImageRequest{Image: &runtimeapi.ImageSpec{Image: id}}); err == nil {
			_, err = im.status(ctx, id)
		}
	}
	switch {
	case errors.Is(err, errGone):
		return nil
	case err != nil:
		return fmt.Errorf("it was deleted, but then: %w", err)
	default:
		return fmt.Errorf("%w: the runtime reported it as deleted, but still has it", ErrStalePlan)
	}
}
