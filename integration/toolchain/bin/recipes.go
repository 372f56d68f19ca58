package bin

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// A group is one folder of integration/toolchain: a Go module that pins the sources of its
// binaries.
type group struct {
	name string
	// cgoOf names the group whose folder this one builds with cgo, which may be itself; empty for all others.
	cgoOf string
	// tags are the build tags of such a build.
	tags string
	// module is the pinned module whose version the binaries report.
	module string
	// versionVars are the linker variables that get the version; %s is replaced by the pinned
	// version.
	versionVars []string
	binaries    []binary
	// other says that only the compatibility matrix and some special tests run it; who
	// asks for the usual peers does not get it.
	other bool
}

// A binary is one program of a group.
type binary struct {
	// name is the name for callers.
	name string
	// file is the file's name, for programs that need a certain one; empty means name.
	file string
	// alias is a shorter name that callers may use; may be empty.
	alias string
	pkg   string
	// test builds the package's test binary (critest is one).
	test bool
	// cold is roughly how long a build takes on two cores with no build cache.
	cold time.Duration
}

// fileName is the name of the program in the cache.
func (b binary) fileName() string { return cmp.Or(b.file, b.name) }

// otherKubelet is the recipe of a kubelet of another minor version than the usual one, such as
// 1.34.
func otherKubelet(minor string) group {
	return group{
		name:        "kubernetes-" + minor,
		module:      "k8s.io/kubernetes",
		versionVars: kubernetesVersion(),
		binaries:    []binary{{name: "kubelet-" + minor, file: "kubelet", pkg: "k8s.io/kubernetes/cmd/kubelet", cold: 255 * time.Second}},
		other:       true,
	}
}

// otherCluster is otherKubelet and all else that kubeadm makes a cluster of.
func otherCluster(minor string) group {
	g := otherKubelet(minor)
	for _, b := range []binary{
		{file: "kube-apiserver", cold: 100 * time.Second},
		{file: "kube-controller-manager", cold: 90 * time.Second},
		{file: "kube-scheduler", cold: 30 * time.Second},
		{file: "kubeadm", cold: 20 * time.Second},
		{file: "kubectl", cold: 40 * time.Second},
	} {
		b.name, b.pkg = b.file+"-"+minor, "k8s.io/kubernetes/cmd/"+b.file
		g.binaries = append(g.binaries, b)
	}
	return g
}

// otherContainerd is the recipe of a containerd of another version than the usual one, such as 2.1,
// with its shim.
func otherContainerd(version string) group {
	module := "github.com/containerd/containerd"
	if !strings.HasPrefix(version, "1.") {
		module += "/v2"
	}
	return group{
		name:        "containerd-" + version,
		module:      module,
		versionVars: []string{module + "/version.Version=%s"},
		binaries: []binary{
			{name: "containerd-" + version, file: "containerd", pkg: module + "/cmd/containerd", cold: 75 * time.Second},
			{name: "shim-" + version, file: "containerd-shim-runc-v2", pkg: module + "/cmd/containerd-shim-runc-v2", cold: 10 * time.Second},
		},
		other: true,
	}
}

func kubernetesVersion() []string {
	return []string{"k8s.io/component-base/version.gitVersion=%s", "k8s.io/client-go/pkg/version.gitVersion=%s"}
}

// recipes says how each real peer is built. Versions are not here: they are in each folder's
// go.mod.
func recipes() []group {
	return []group{
		{
			name:        "containerd",
			module:      "github.com/containerd/containerd/v2",
			versionVars: []string{"github.com/containerd/containerd/v2/version.Version=%s"},
			binaries: []binary{
				{name: "containerd", pkg: "github.com/containerd/containerd/v2/cmd/containerd", cold: 75 * time.Second},
				{name: "ctr", pkg: "github.com/containerd/containerd/v2/cmd/ctr", cold: 20 * time.Second},
				{name: "containerd-shim-runc-v2", alias: "shim", pkg: "github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2", cold: 10 * time.Second},
			},
		},
		{
			name:        "containerd-btrfs", // that snapshotter needs cgo
			cgoOf:       "containerd",
			module:      "github.com/containerd/containerd/v2",
			versionVars: []string{"github.com/containerd/containerd/v2/version.Version=%s"},
			binaries:    []binary{{name: "containerd-btrfs", file: "containerd", pkg: "github.com/containerd/containerd/v2/cmd/containerd", cold: 75 * time.Second}},
			other:       true,
		},
		{
			name:     "runc", // Debian's is too old for pods in user namespaces
			cgoOf:    "runc",
			tags:     "seccomp",
			module:   "github.com/opencontainers/runc",
			binaries: []binary{{name: "runc", pkg: "github.com/opencontainers/runc", cold: 40 * time.Second}},
			other:    true,
		},
		{
			name:   "fuse-overlayfs",
			module: "github.com/containerd/fuse-overlayfs-snapshotter/v2",
			binaries: []binary{
				{name: "containerd-fuse-overlayfs-grpc", pkg: "github.com/containerd/fuse-overlayfs-snapshotter/v2/cmd/containerd-fuse-overlayfs-grpc", cold: 30 * time.Second},
			},
		},
		{
			name:        "crictl",
			module:      "sigs.k8s.io/cri-tools",
			versionVars: []string{"sigs.k8s.io/cri-tools/pkg/version.Version=%s"},
			binaries: []binary{
				{name: "crictl", pkg: "sigs.k8s.io/cri-tools/cmd/crictl", cold: 50 * time.Second},
				{name: "critest", pkg: "sigs.k8s.io/cri-tools/cmd/critest", test: true, cold: 25 * time.Second},
			},
		},
		{
			name:        "kubernetes",
			module:      "k8s.io/kubernetes",
			versionVars: kubernetesVersion(),
			binaries: []binary{
				{name: "kubelet", pkg: "k8s.io/kubernetes/cmd/kubelet", cold: 255 * time.Second},
				{name: "kube-apiserver", alias: "apiserver", pkg: "k8s.io/kubernetes/cmd/kube-apiserver", cold: 100 * time.Second},
			},
		},
		{
			name:        "e2e-node", // Kubernetes' own tests of a node
			module:      "k8s.io/kubernetes",
			versionVars: kubernetesVersion(),
			binaries:    []binary{{name: "e2e_node.test", pkg: "k8s.io/kubernetes/test/e2e_node", test: true, cold: 4 * time.Minute}},
			other:       true,
		},
		otherCluster("1.34"),
		otherKubelet("1.35"),
		otherKubelet("1.36"),
		otherCluster("1.38"),
		otherContainerd("1.7"),
		otherContainerd("2.1"),
		otherContainerd("2.2"),
		otherContainerd("2.3"),
		// The last one that puts configuration files of different versions together by a rule of
		// its own.
		otherContainerd("2.3.4"),
		{
			name:   "etcd",
			module: "go.etcd.io/etcd/server/v3",
			binaries: []binary{
				{name: "etcd", pkg: "go.etcd.io/etcd/server/v3", cold: 40 * time.Second},
			},
		},
		{
			name:     "local-path",
			module:   "github.com/rancher/local-path-provisioner",
			binaries: []binary{{name: "local-path-provisioner", pkg: "github.com/rancher/local-path-provisioner", cold: 100 * time.Second}},
			other:    true,
		},
		{
			name:   "lint",
			module: "github.com/golangci/golangci-lint/v2",
			binaries: []binary{
				{name: "golangci-lint", pkg: "github.com/golangci/golangci-lint/v2/cmd/golangci-lint", cold: 110 * time.Second},
			},
		},
		{
			name:        "helm",
			module:      "helm.sh/helm/v4",
			versionVars: []string{"helm.sh/helm/v4/internal/version.version=%s"},
			binaries:    []binary{{name: "helm", pkg: "helm.sh/helm/v4/cmd/helm", cold: 2 * time.Minute}},
		},
		{
			name:   "nfpm",
			module: "github.com/goreleaser/nfpm/v2",
			binaries: []binary{
				{name: "nfpm", pkg: "github.com/goreleaser/nfpm/v2/cmd/nfpm", cold: 2 * time.Minute},
			},
		},
		{
			name:     "apidiff",
			module:   "golang.org/x/exp",
			binaries: []binary{{name: "apidiff", pkg: "golang.org/x/exp/cmd/apidiff", cold: 15 * time.Second}},
			other:    true,
		},
		{
			name:   "gotestsum",
			module: "gotest.tools/gotestsum",
			binaries: []binary{
				{name: "gotestsum", pkg: "gotest.tools/gotestsum", cold: 10 * time.Second},
			},
		},
	}
}

// Names lists all available binaries, in the order of the recipes.
func Names() []string { return names(func(group) bool { return true }) }

// Usual lists what is not only for the compatibility matrix.
func Usual() []string { return names(func(g group) bool { return !g.other }) }

func names(wanted func(group) bool) []string {
	var names []string
	for _, g := range recipes() {
		if !wanted(g) {
			continue
		}
		for _, b := range g.binaries {
			names = append(names, b.name)
		}
	}
	return names
}

func find(name string) (group, binary, error) {
	for _, g := range recipes() {
		for _, b := range g.binaries {
			if name == b.name || (b.alias != "" && name == b.alias) {
				return g, b, nil
			}
		}
	}
	return group{}, binary{}, fmt.Errorf("find a recipe for %q: there is none; known are %v", name, Names())
}
