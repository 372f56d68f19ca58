// Package imagepin reports images as pinned in the runtime's answers, so that the kubelet does not
// delete them. It decides nothing and imports nothing of this module; only cleave itself may import
// it.
package imagepin

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// Judge says whether the image with this ID and these tags and digests is pinned now. It must not block.
type Judge func(id string, names []string) bool

// Rewrite has the type of the proxy's AnswerFunc.
type Rewrite = func(ctx context.Context, answer []byte) ([]byte, error)

// Rewrites returns the corrections by full method name. They never take a pin away.
func Rewrites(pinned Judge) map[string]Rewrite {
	return map[string]Rewrite{
		runtimeapi.ImageService_ListImages_FullMethodName:   rewrite(pinned, (*runtimeapi.ListImagesResponse).GetImages),
		runtimeapi.ImageService_StreamImages_FullMethodName: rewrite(pinned, (*runtimeapi.StreamImagesResponse).GetImages),
		runtimeapi.ImageService_ImageStatus_FullMethodName: rewrite(pinned, func(r *runtimeapi.ImageStatusResponse) []*runtimeapi.Image {
			return []*runtimeapi.Image{r.GetImage()}
		}),
	}
}

func rewrite[T any, M interface {
	*T
	proto.Message
}](pinned Judge, images func(M) []*runtimeapi.Image) Rewrite {
	return func(_ context.Context, answer []byte) ([]byte, error) {
		message, changed := M(new(T)), false
		if err := proto.Unmarshal(answer, message); err != nil {
			return nil, fmt.Errorf("decode images: %w", err)
		}
		for _, i := range images(message) {
			if i != nil && !i.GetPinned() && pinned(i.GetId(), slices.Concat(i.GetRepoTags(), i.GetRepoDigests())) {
				i.Pinned, changed = true, true
			}
		}
		if !changed {
			return nil, nil
		}
		return proto.Marshal(message)
	}
}
