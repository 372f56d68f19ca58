package unpullable

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// tagsByID is what the runtime lists at one moment.
type tagsByID map[string][]string

type lister struct {
	runtimeapi.ImageServiceClient
	images tagsByID
}

func (l lister) ListImages(context.Context, *runtimeapi.ListImagesRequest, ...grpc.CallOption) (*runtimeapi.ListImagesResponse, error) {
	answer := &runtimeapi.ListImagesResponse{}
	for id, tags := range l.images {
		answer.Images = append(answer.Images, &runtimeapi.Image{Id: id, RepoTags: tags})
	}
	return answer, nil
}

func TestLoss(t *testing.T) {
	t.Parallel()
	read := func(_ context.Context, names []string) (inventory.Image, error) {
		switch {
		case slices.Contains(names, "unreadable"):
			return inventory.Image{}, errors.New("not found")
		case slices.Contains(names, "pulled"):
			return inventory.Image{}, nil
		}
		return inventory.Image{NotRepullable: "it was imported"}, nil
	}
	for _, tc := range []struct {
		name  string
		later []tagsByID
		lost  []string
		has   bool
	}{
		{name: "deleted", later: []tagsByID{{}}, lost: []string{"dev"}},
		{name: "listed between the deletion of its tag and its own", later: []tagsByID{{"a": nil}, {}}, lost: []string{"dev"}},
		{name: "deleted after a read that failed", later: []tagsByID{{"a": {"unreadable"}}, {}}, lost: []string{"dev"}},
		{name: "a read fails", later: []tagsByID{{"a": {"dev", "unreadable"}}}, has: true},
		{name: "renamed", later: []tagsByID{{"a": {"other"}}}, has: true},
		{name: "replaced by a new build", later: []tagsByID{{"a": nil, "b": {"dev"}}, {"b": {"dev"}}}},
		{name: "pulled, then deleted", later: []tagsByID{{"a": {"dev", "pulled"}}, {}}},
	} {
		var lost []string
		u := &Images{read: read, lost: func(name string) { lost = append(lost, name) }}
		for _, images := range append([]tagsByID{{"a": {"dev"}}}, tc.later...) {
			u.cri = lister{images: images}
			u.List(t.Context())
		}
		if !slices.Equal(lost, tc.lost) || u.Has("a") != tc.has {
			t.Errorf("%s: lost %q, want %q; Has is %t, want %t", tc.name, lost, tc.lost, u.Has("a"), tc.has)
		}
	}
}

// An image has become unpullable, and the first reads of it fail.
func TestAFailedReadIsRepeatedSoon(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		failures, mostReads int
		after               time.Duration
		has                 bool
	}{
		{failures: 2, after: 15 * time.Second, has: true, mostReads: 3},
		{failures: 1000, after: time.Hour, mostReads: 20},
	} {
		synctest.Test(t, func(t *testing.T) {
			reads := 0
			u := &Images{cri: lister{images: tagsByID{"a": {"dev"}}}, read: func(context.Context, []string) (inventory.Image, error) {
				if reads++; reads <= tc.failures {
					return inventory.Image{}, errors.New("busy")
				}
				return inventory.Image{NotRepullable: "it was imported"}, nil
			}}
			u.images.Store(&map[string]imageOrigin{"a": {names: []string{"pulled"}}})
			ctx, cancel := context.WithTimeout(t.Context(), tc.after)
			defer cancel()
			if u.Run(ctx); u.Has("a") != tc.has || reads > tc.mostReads {
				t.Errorf("%+v: Has is %t after %d reads", tc, u.Has("a"), reads)
			}
		})
	}
}
