package store

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// reportedImages lists the images as the CRI reports them, for a runtime whose store can't be read.
func reportedImages(ctx context.Context, conn grpc.ClientConnInterface) (Images, error) {
	unknown := sumOf(inventory.Amount{Unknown: 1})
	list := Images{At: time.Now(), Images: []Image{}, OnlyReported: true, Total: unknown, Duplicate: unknown, Problems: []string{
		"these are the runtime's own sizes: they may be those of the downloads, and count shared layers for each image. It does not say what deleting one would free",
	}}
	images, err := runtimeapi.NewImageServiceClient(conn).ListImages(ctx, &runtimeapi.ListImagesRequest{})
	if err != nil {
		return Images{}, fmt.Errorf("ask the runtime for its images: %w", err)
	}
	containers, err := runtimeapi.NewRuntimeServiceClient(conn).ListContainers(ctx, &runtimeapi.ListContainersRequest{})
	if err != nil {
		return Images{}, fmt.Errorf("ask the runtime for its containers: %w", err)
	}
	for _, from := range images.GetImages() {
		image := Image{
			ID: from.GetId(), Names: slices.Concat(from.GetRepoTags(), from.GetRepoDigests()), ReportedBytes: int64(from.GetSize()), Pinned: from.GetPinned(),
			Nominal: unknown, Exclusive: unknown, Duplicate: unknown, NotRepullable: "the runtime does not say where it came from", Users: []User{},
		}
		for _, c := range containers.GetContainers() {
			if ref := cmp.Or(c.GetImageId(), c.GetImageRef()); ref == image.ID || slices.Contains(image.Names, ref) {
				image.Users = append(image.Users, User{Kind: "container", ID: c.GetId()})
			}
		}
		list.Images = append(list.Images, image)
	}
	slices.SortFunc(list.Images, func(a, b Image) int {
		return cmp.Or(cmp.Compare(b.ReportedBytes, a.ReportedBytes), cmp.Compare(a.ID, b.ID))
	})
	return list, nil
}

// writeReported writes such a list for people.
func (l Images) writeReported(w io.Writer) error {
	out := termtext.NewWriter(w)
	tw, flush := out.Table()
	tw.Printf("ID\tREPORTED SIZE\tPINNED\tCONTAINERS\tNAME\n")
	for _, i := range l.Images {
		pinned := "-"
		if i.Pinned {
			pinned = "pinned"
		}
		tw.Printf("%s\t%s\t%s\t%d\t%s\n", termtext.Name(short(i.ID)), termtext.Bytes(uint64(max(0, i.ReportedBytes))), pinned, len(i.Users), termtext.Name(i.name()))
	}
	flush()
	out.Printf("\n%s.\n", termtext.Count(len(l.Images), "image"))
	for _, p := range l.Problems {
		out.Printf("! %s\n", p)
	}
	return out.Err()
}
