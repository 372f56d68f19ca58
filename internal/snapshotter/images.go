package snapshotter

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/node/upstream"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// lookTimeout bounds reading containerd's images.
const lookTimeout = time.Minute

// ErrImages says that pods would not start after containerd changes its snapshotter.
var ErrImages = errors.New("containerd has discarded the compressed layers of some images (discard_unpacked_layers)")

// LostSandboxImage is an [ErrImages] that includes the sandbox image, if a registry has that.
type LostSandboxImage struct {
	error
	Name string
}

// Unwrap returns the error with all images.
func (l LostSandboxImage) Unwrap() error { return l.error }

// A change is containerd's change to another snapshotter, for which it unpacks each image again.
// It never pulls an image that it has a record of, even if the layers are gone.
type change struct {
	to, sandboxImage string
	// kubeletPulls says that the kubelet will find such images absent.
	kubeletPulls bool
}

// CheckImages checks that the running containerd's images will work on the split snapshotter. The
// error is [ErrImages] with the remedy for each that will not; any other says why that is unknown.
func CheckImages(ctx context.Context, cfg config.Config, sandboxImage string) error {
	_, err := change{ctdconfig.Snapshotter, sandboxImage, cfg.Mode != config.ModeObserve}.check(ctx, cfg)
	return err
}

// CheckImagesWithout is [CheckImages] for the snapshotter that containerd uses without the drop-in. With removes the
// caller removes the images that the kubelet can pull again, and gets their IDs, also beside [ErrImages].
func CheckImagesWithout(ctx context.Context, cfg config.Config, t ctdconfig.Target, dropIn string, removes bool) ([]string, error) {
	to, sandboxImage, err := ctdconfig.Without(ctx, t, dropIn)
	if err != nil {
		return nil, err
	}
	return change{to, sandboxImage, removes}.check(ctx, cfg)
}

// check returns the images that the kubelet has to pull again.
func (c change) check(ctx context.Context, cfg config.Config) (pulled []string, _ error) {
	contents, err := readContents(ctx, cfg)
	if err != nil {
		return nil, err
	}
	lost := contents.NeedPull(cfg.Runtime.Namespace, c.to)
	var list strings.Builder
	for _, image := range inventory.Build(contents, nil).Images {
		if image.Namespace == cfg.Runtime.Namespace && lost[image.ID] != nil {
			remedy := c.remedy(image)
			if list.WriteString(remedy); remedy == "" {
				pulled = append(pulled, image.ID)
			}
		}
	}
	switch {
	case len(contents.Unread) > 0 && list.Len() == 0: // that snapshotter may have the layers
		return nil, nil
	case len(contents.Unread) > 0:
		return nil, errors.New(contents.Unread[0])
	case list.Len() == 0:
		return pulled, nil
	}
	err = fmt.Errorf("%w.\nIt can't unpack them for snapshotter %q, so their pods would not start. Run one command for each image:%s", ErrImages, c.to, &list)
	for _, names := range lost {
		if sandbox := storedName(c.sandboxImage); slices.Contains(names, sandbox) && !strings.HasPrefix(sandbox, "localhost/") {
			return pulled, LostSandboxImage{err, sandbox}
		}
	}
	return pulled, err
}

// remedy names an image without layers, and the commands that help; empty if it needs none.
func (c change) remedy(image inventory.Image) string {
	// A name without a digest is the one that people know.
	name := image.Names[max(0, slices.IndexFunc(image.Names, func(n string) bool { return !strings.Contains(n, "sha256:") }))]
	command := func(what, args string) string {
		return "\n    " + what + ": ctr -n " + shell.Quote(image.Namespace) + " " + args
	}
	var names []string
	for _, name := range image.Names {
		names = append(names, shell.Quote(name))
	}
	load := command("import it", "images import --local --no-unpack FILE")
	remove := command("remove it", "images rm "+strings.Join(names, " "))
	switch sandbox := storedName(c.sandboxImage); {
	case slices.Contains(image.Names, sandbox):
		head := "\n  " + sandbox + " is the sandbox image, which every pod needs"
		if strings.HasPrefix(sandbox, "localhost/") {
			return head + " (on EKS its file is /etc/eks/pause.tar)" + load
		}
		return head + command("fetch it", "content fetch "+shell.Quote(sandbox)) + load
	case !image.Repullable:
		return "\n  " + name + " may not be in any registry" + load + remove
	case !c.kubeletPulls:
		return "\n  " + name + " is pulled again by the kubelet once you remove it" + remove
	}
	return ""
}

// storedName is the name under which containerd's CRI looks an image up: with the default registry
// and tag, and without the tag if there is a digest.
func storedName(image string) string {
	named, err := reference.ParseDockerRef(image)
	if err != nil {
		return image
	}
	return named.String()
}

// readContents reads the running containerd's store.
func readContents(ctx context.Context, cfg config.Config) (_ *inventory.Contents, err error) {
	path := cfg.Runtime.Endpoint.Path()
	conn, err := upstream.Connect(path, upstream.Plain(path))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	// Before the store is read, since that would wait for a containerd that does not
	// answer.
	if _, err := snapshot.NewStore(conn, cfg.Runtime.Namespace).Version(ctx); err != nil {
		return nil, err
	}
	return snapshot.ReadContents(ctx, conn)
}
