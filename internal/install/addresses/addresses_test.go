package addresses

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/containernetworking/cni/libcni"
)

// plugin has a file for each address that it has given.
const plugin = `#!/bin/sh
lease=$(dirname "$0")/$CNI_CONTAINERID.lease
case $CNI_COMMAND in
ADD) touch "$lease"; echo '{"cniVersion":"1.0.0"}' ;;
DEL) rm "$lease" ;;
esac
`

func TestReleaseOnlyWhatIsForgottenAndGone(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "leases"), []byte(plugin), 0o700); err != nil {
		t.Fatal(err)
	}
	network, err := libcni.NetworkConfFromBytes([]byte(`{"cniVersion":"1.0.0","name":"pods","plugins":[{"type":"leases"}]}`))
	if err != nil {
		t.Fatal(err)
	}
	const gone = "/no/such/namespace"
	for id, a := range map[string]struct{ pod, namespace string }{
		"forgotten": {"a", gone}, "known": {"b", gone}, "running": {"c", dir}, "before-running": {"c", gone}, "no-pod": {"", gone},
	} {
		conf := &libcni.RuntimeConf{ContainerID: id, NetNS: a.namespace, IfName: "eth0", Args: [][2]string{{"K8S_POD_NAMESPACE", "shop"}, {"K8S_POD_NAME", a.pod}}}
		if _, err := libcni.NewCNIConfigWithCacheDir([]string{dir}, dir, nil).AddNetworkList(t.Context(), network, conf); err != nil {
			t.Fatal(err)
		}
	}
	leases := func() string {
		found, _ := filepath.Glob(dir + "/*.lease") //nolint:errcheck // the pattern is valid
		return strings.NewReplacer(dir+"/", "", ".lease", "").Replace(fmt.Sprint(found))
	}
	n := Node{CacheDir: dir, Known: func() ([]string, error) { return nil, os.ErrPermission }, PluginDirs: func() ([]string, error) { return []string{dir}, nil }}
	if _, err := n.Release(t.Context()); err == nil || leases() != "[before-running forgotten known no-pod running]" {
		t.Fatalf("while the runtime's sandboxes are unknown it leaves %s: %v", leases(), err)
	}
	n.Known = func() ([]string, error) { return []string{"known"}, nil }
	for _, want := range [][]string{{"shop/a"}, nil} {
		if pods, err := n.Release(t.Context()); err != nil || !slices.Equal(pods, want) || leases() != "[before-running known no-pod running]" {
			t.Errorf("it releases %q, and leaves %s: %v", pods, leases(), err)
		}
	}
}
