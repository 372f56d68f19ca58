package ctdconfig

// RegistryConfigPath is the CRI's registry.config_path in a main file and its imports; empty if
// none sets it.
func RegistryConfigPath(mainFile string) (path string, _ error) {
	all, _, err := files(mainFile, nil)
	for _, f := range all {
		for _, plugin := range []string{pluginCRI, pluginImages} {
			if value, ok := f.tree.text("plugins", plugin, "registry", "config_path"); ok {
				path = value
			}
		}
	}
	return path, err
}
