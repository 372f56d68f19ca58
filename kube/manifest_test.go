package kube

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestAManifestNamesAllItsImages(t *testing.T) {
	t.Parallel()
	const text = `kind: Pod
metadata: {name: etcd}
spec:
  priority: high
  initContainers: [{image: "setup:1"}, {image: "etcd:3"}]
  containers: [{image: "etcd:3"}]
  volumes: [{image: {reference: "seed:2"}}]
`
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "etcd.yaml"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	got, odd, err := ReadManifests(dir)
	if diff := cmp.Diff([]Manifest{{Name: "default/etcd", Images: []string{"setup:1", "etcd:3", "seed:2"}}}, got); diff != "" || odd != nil || err != nil {
		t.Errorf("%v, %v (-want +got):\n%s", odd, err, diff)
	}
}
