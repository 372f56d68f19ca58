package ctdconfig

import (
	"cmp"
	"maps"
	"path/filepath"
)

// RegistryFolders are the folders in which the containerd of a main file looks for hosts.toml files when the kubelet
// pulls; none if it has no registry.config_path. reported is that setting if containerd has reported it.
//
// Only the older way of pulling takes the setting for a list. The default one takes it for one folder, colons and all
// (containerd 2.1 to 2.4, internal/cri/server/images: registryHosts, pullImageWithTransferService).
func RegistryFolders(mainFile, reported string) ([]string, error) {
	all, _, err := files(mainFile, nil)
	if err != nil {
		return nil, err
	}
	images, registry := map[string]any{"use_local_image_pull": false}, tree{}
	for _, f := range all {
		for _, t := range []tree{f.tree.table("plugins", pluginCRI), f.tree.table("plugins", pluginCRI, "containerd"), f.tree.table("plugins", pluginImages)} {
			maps.Copy(images, t)
			maps.Copy(registry, t.table("registry"))
		}
	}
	images["registry"] = map[string]any(registry)
	configured, _ := registry.text("config_path")
	path := cmp.Or(reported, configured)
	if path == "" || olderPull(tree{"plugins": map[string]any{pluginImages: images}}) != "" {
		return filepath.SplitList(path), nil
	}
	return []string{path}, nil
}

// PullsDirectly says that the files of a containerd without a registry.config_path do not have the older settings for mirrors
// and certificates either.
func PullsDirectly(mainFile string) (bool, error) {
	all, _, err := files(mainFile, nil)
	for _, f := range all {
		if path, _ := f.tree.table("plugins", "io.containerd.transfer.v1.local").text("config_path"); path != "" {
			return false, err
		}
		for _, plugin := range []string{"cri", pluginCRI, pluginImages} { // the first is its name in version 1
			registry := f.tree.table("plugins", plugin, "registry")
			if path, _ := registry.text("config_path"); path != "" || len(registry.table("mirrors"))+len(registry.table("configs")) > 0 {
				return false, err
			}
		}
	}
	return err == nil, err
}

// DiscardsLayers says that a containerd's files have it delete compressed layers once they are unpacked.
func DiscardsLayers(mainFile string) (discards bool, _ error) {
	all, _, err := files(mainFile, nil)
	for _, f := range all {
		for _, t := range []tree{f.tree.table("plugins", "cri", "containerd"), f.tree.table("plugins", pluginCRI, "containerd"), f.tree.table("plugins", pluginImages)} {
			if v, ok := t.boolean("discard_unpacked_layers"); ok {
				discards = v
			}
		}
	}
	return discards, err
}
