package ctdconfig

import (
	"errors"
	"os"
	"strings"
	"testing"
)

func TestRegistryFolders(t *testing.T) {
	t.Parallel()
	const (
		two   = "version = 2\n[plugins.'io.containerd.grpc.v1.cri'.registry]\nconfig_path = '/a:/b'\n"
		three = "version = 3\n[plugins.'io.containerd.cri.v1.images'.registry]\nconfig_path = '/a:/b'\n"
	)
	for _, tc := range []struct{ imported, reported, want string }{
		{"version = 3", "", ""},
		{"version = 3", "/c:/d", "/c:/d"},
		{two, "", "/a:/b"},
		{three, "", "/a:/b"},
		{two + "[plugins.'io.containerd.grpc.v1.cri'.containerd]\ndiscard_unpacked_layers = true", "", "/a /b"},
		{three + "[plugins.'io.containerd.cri.v1.images']\nuse_local_image_pull = true", "/c:/d", "/c /d"},
	} {
		dir := t.TempDir()
		written := errors.Join(os.WriteFile(dir+"/main.toml", []byte("version = 3\nimports = ['more.toml']"), 0o600), os.WriteFile(dir+"/more.toml", []byte(tc.imported), 0o600))
		if got, err := RegistryFolders(dir+"/main.toml", tc.reported); strings.Join(got, " ") != tc.want || errors.Join(written, err) != nil {
			t.Errorf("%+v: got %q, %v, %v", tc, got, written, err)
		}
	}
}
