package snapshot

import (
	"os"
	"path/filepath"
	"testing"

	contentapi "github.com/containerd/containerd/api/services/content/v1"
	"github.com/opencontainers/go-digest"
	"google.golang.org/grpc"
)

// askedContent answers each read with the same word.
type askedContent struct {
	contentapi.UnimplementedContentServer
}

func (askedContent) Read(_ *contentapi.ReadContentRequest, out contentapi.Content_ReadServer) error {
	return out.Send(&contentapi.ReadContentResponse{Data: []byte("asked")})
}

func TestABlobsFileCountsOnlyIfItHasItsDigest(t *testing.T) {
	t.Parallel()
	s := NewStore(serve(t, func(server *grpc.Server) { contentapi.RegisterContentServer(server, askedContent{}) }), "k8s.io")
	root := t.TempDir()
	folder := filepath.Join(root, "blobs", "sha256")
	if err := os.MkdirAll(folder, 0o700); err != nil {
		t.Fatal(err)
	}
	whole, cut := digest.FromString("whole"), digest.FromString("cut off")
	for name, content := range map[digest.Digest]string{whole: "whole", cut: "cut"} {
		if err := os.WriteFile(filepath.Join(folder, name.Encoded()), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, tc := range []struct{ what, root, name, want string }{
		{"a whole file", root, whole.String(), "whole"},
		{"one with other content", root, cut.String(), "asked"},
		{"no file", root, digest.FromString("elsewhere").String(), "asked"},
		{"no folder is known", "", whole.String(), "asked"},
		{"no digest", root, "sha256:../sha256/" + whole.Encoded(), "asked"},
	} {
		if got, ok, err := s.readBlobBelow(t.Context(), tc.root, tc.name); string(got) != tc.want || !ok || err != nil {
			t.Errorf("%s: read %q, %t, %v; want %q", tc.what, got, ok, err, tc.want)
		}
	}
}
