package main

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

const (
	plugin = "kubectl-cleave"
	// home is where releases are published.
	home = "https://github.com/cleave-cri/cleave"
)

// krewManifest writes the manifest by which krew installs the plugin. archives are by platform.
func (r release) krewManifest(platforms, archives []string) error {
	var text strings.Builder
	fmt.Fprintf(&text, `apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: cleave
spec:
  version: v%s
  homepage: %s
  shortDescription: Show who fills the disks of a node
  description: |
    Lists the disks of all nodes, and says for one node which pod, image or
    service of the host fills it. Nothing has to be installed in the cluster.
  caveats: |
    Without cleave's Helm chart, asking about one node starts a short-lived pod
    there that has root's rights on the node.
  platforms:
`, r.version, home)
	for i, platform := range platforms {
		content, err := os.ReadFile(archives[i])
		if err != nil {
			return err
		}
		system, architecture, _ := strings.Cut(platform, "_")
		program := plugin
		if system == "windows" {
			program += ".exe"
		}
		fmt.Fprintf(&text, `    - selector:
        matchLabels: {os: %s, arch: %s}
      uri: %s/releases/download/v%s/%s
      sha256: "%x"
      bin: %s
`, system, architecture, home, r.version, filepath.Base(archives[i]), sha256.Sum256(content), program)
	}
	return os.WriteFile(filepath.Join(r.out, "cleave.krew.yaml"), []byte(text.String()), 0o644)
}
