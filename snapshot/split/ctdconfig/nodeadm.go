package ctdconfig

import (
	"encoding/json"
	"os"
	"strings"
)

// On an EKS node with Amazon Linux 2023, nodeadm writes containerd's main file at each boot, from a template and the
// NodeConfig's spec.containerd.config. Unless that text is empty or names a plugin of version 3, it takes a template of
// version 2, and replaces the result with the output of `containerd config migrate`. That command follows imports
// (awslabs/amazon-eks-ami, nodeadm/internal/containerd/config.go).
const (
	// nodeadmMark is one of the files that it writes.
	nodeadmMark = "/etc/eks/kubelet/environment"
	// nodeadmCache has the NodeConfig of this boot.
	nodeadmCache = "/run/eks/nodeadm/config.json"

	nodeadmRemedy = "begin spec.containerd.config of the node's NodeConfig with the line of imports, and give it the table [plugins.'" + pluginImages +
		"'], which may be empty. Write its other settings with the names of version 3"
)

func hasNodeadm() bool {
	_, err := os.Stat(nodeadmMark)
	return err == nil
}

// migrates reports a NodeConfig with which the next boot would convert a drop-in together with the older template.
// containerd 2.2 then loses the template's CRI section, 2.3.0 to 2.3.4 fail, and later ones keep the drop-in's settings
// in the main file. Without the NodeConfig nothing is reported.
func migrates(cache []byte, mainFile, dropIn string) []Conflict {
	var node struct {
		Spec struct{ Containerd struct{ Config string } }
	}
	if json.Unmarshal(cache, &node) != nil {
		return nil
	}
	text := node.Spec.Containerd.Config
	given, err := parse(nodeadmCache, []byte(text))
	if err != nil || strings.Contains(text, pluginImages) || strings.Contains(text, pluginRuntime) {
		return nil
	}
	if line, _ := (Facts{MainPath: mainFile}).importLine(given, dropIn); line != "" {
		return nil
	}
	return []Conflict{{"spec.containerd.config", "it imports the drop-in and has no table of version 3, so nodeadm would convert both at the next boot, and containerd may not start", nodeadmRemedy}}
}
