package ctdconfig

import (
	"os"
	"path/filepath"
	"testing"
)

func TestPullsDirectly(t *testing.T) {
	t.Parallel()
	const registry = "version = 2\n[plugins.'io.containerd.grpc.v1.cri'.registry"
	for text, want := range map[string]bool{
		"version = 2":          true,
		registry + ".mirrors]": true, // as `containerd config default` prints it
		registry + ".mirrors.'a.example']\nendpoint = ['https://b.example']": false,
		registry + ".configs.'a.example'.tls]\nca_file = '/ca'":              false,
		"not TOML": false,
	} {
		file := filepath.Join(t.TempDir(), "config.toml")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := PullsDirectly(file); got != want {
			t.Errorf("%t, %v for:\n%s", got, err, text)
		}
	}
}
