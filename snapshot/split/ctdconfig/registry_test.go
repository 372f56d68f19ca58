package ctdconfig

import (
	"errors"
	"os"
	"testing"
)

func TestRegistryConfigPath(t *testing.T) {
	t.Parallel()
	for want, imported := range map[string]string{
		"":      "version = 3",
		"/two":  "version = 2\n[plugins.'io.containerd.grpc.v1.cri'.registry]\nconfig_path = '/two'",
		"/a:/b": "version = 3\n[plugins.'io.containerd.cri.v1.images'.registry]\nconfig_path = '/a:/b'",
	} {
		dir := t.TempDir()
		written := errors.Join(os.WriteFile(dir+"/main.toml", []byte("version = 3\nimports = ['more.toml']"), 0o600), os.WriteFile(dir+"/more.toml", []byte(imported), 0o600))
		if got, err := RegistryConfigPath(dir + "/main.toml"); got != want || errors.Join(written, err) != nil {
			t.Errorf("%q, want %q: %v, %v", got, want, written, err)
		}
	}
}
