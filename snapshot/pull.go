package snapshot

import (
	"context"
	"fmt"

	introspectionapi "github.com/containerd/containerd/api/services/introspection/v1"
)

// RegistryConfigPath returns the CRI's folders of hosts.toml files, as a list like PATH. Older
// containerds don't report them (containerd, plugins/cri/images/plugin.go).
func (s *Store) RegistryConfigPath(ctx context.Context) (path string, reported bool, _ error) {
	answer, err := introspectionapi.NewIntrospectionClient(s.conn).Plugins(ctx, &introspectionapi.PluginsRequest{Filters: []string{"type==io.containerd.cri.v1,id==images"}})
	if err != nil {
		return "", false, fmt.Errorf("list containerd's plugins: %w", err)
	}
	for _, p := range answer.GetPlugins() {
		path, reported = p.GetExports()["RegistryConfigPath"]
	}
	return path, reported, nil
}
