package kubelet

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
)

const (
	k3sDataDir = "/var/lib/rancher/k3s"
	// k3sFirstFolder is the first minor version in which k3s gives its settings as drop-ins.
	k3sFirstFolder = 32
)

// k3s reads the settings of k3s' kubelet: from files, or from the kubelet if they don't tell.
func (h host) k3s() (Settings, error) {
	s, err := h.k3sFromFiles()
	if !errors.Is(err, errUntold) {
		return s, err
	}
	s, askErr := h.k3sFromServer()
	if askErr != nil {
		return Settings{}, fmt.Errorf("%w; ask the kubelet instead: %w. Restart k3s as a service of systemd, or set crio.kubeletTokenFile to a token that may get nodes/configz", err, askErr)
	}
	return s, nil
}

// k3sFromFiles works out the arguments that k3s gives to its kubelet (k3s, pkg/daemons/agent).
func (h host) k3sFromFiles() (Settings, error) {
	own, sources, err := h.k3sOptions()
	if err != nil {
		return Settings{}, err
	}
	agent := filepath.Join(cmp.Or(own.last("data-dir"), k3sDataDir), "agent")
	if !filepath.IsAbs(agent) {
		return Settings{}, fmt.Errorf("%w: its data-dir is not an absolute path", errUntold)
	}
	name, err := h.k3sNodeName(agent)
	if err != nil {
		return Settings{}, err
	}
	flags := map[string]string{"kubeconfig": filepath.Join(agent, "kubelet.kubeconfig"), "hostname-override": name, "read-only-port": "0"}
	extra := own["kubelet-arg"]
	if h.version.Known() && !h.version.AtLeast(1, k3sFirstFolder) {
		maps.Copy(flags, k3sOldFlags(agent, own))
	} else {
		flags["config-dir"] = filepath.Join(agent, "etc", "kubelet.conf.d")
		if _, err := h.tree.stat(filepath.Join(flags["config-dir"], "00-k3s-defaults.conf")); err != nil {
			return Settings{}, fmt.Errorf("%w: %w", errUntold, err)
		}
		if extra, err = withoutFiles(extra); err != nil {
			return Settings{}, err
		}
	}
	s, err := h.assemble(k3sArgs(flags, extra))
	if err != nil {
		return Settings{}, err
	}
	s.Sources = append(s.Sources, sources...)
	return s, nil
}

// k3sOldFlags are the flags that k3s passes before it has drop-ins.
func k3sOldFlags(agent string, own options) map[string]string {
	socket := cmp.Or(own.last("container-runtime-endpoint"), "/run/k3s/containerd/containerd.sock")
	if own.last("docker") == "true" {
		socket = "/run/k3s/cri-dockerd/cri-dockerd.sock"
	}
	flags := map[string]string{
		"eviction-hard":              "imagefs.available<5%,nodefs.available<5%",
		"eviction-minimum-reclaim":   "imagefs.available=10%,nodefs.available=10%",
		"pod-manifest-path":          filepath.Join(agent, "pod-manifests"),
		"container-runtime-endpoint": "unix://" + strings.TrimPrefix(socket, "unix://"),
	}
	if images := own.last("image-service-endpoint"); images != "" {
		flags["image-service-endpoint"] = "unix://" + strings.TrimPrefix(images, "unix://")
	}
	return flags
}

// withoutFiles leaves out config and config-dir, whose files k3s copies to its own drop-ins.
func withoutFiles(extra []string) ([]string, error) {
	var out []string
	for i, arg := range extra {
		name, _, hasValue := strings.Cut(strings.TrimPrefix(arg, "--"), "=")
		if !hasValue && i+1 < len(extra) {
			return nil, fmt.Errorf("%w: k3s may take the kubelet-arg after %q for its value; write it as NAME=VALUE", errUntold, arg)
		}
		if name != "config" && name != "config-dir" {
			out = append(out, arg)
		}
	}
	return out, nil
}

// k3sArgs merges k3s' flags with the values of kubelet-arg (k3s, pkg/util/args.go): NAME=VALUE
// replaces k3s' value, NAME+=VALUE comes after it and NAME-=VALUE before.
func k3sArgs(flags map[string]string, extra []string) []string {
	values, given := map[string][]string{}, map[string]bool{}
	for name, value := range flags {
		values[name] = []string{value}
	}
	for _, arg := range extra {
		key, value, hasValue := strings.Cut(strings.TrimPrefix(arg, "--"), "=")
		if !hasValue {
			value = "true"
		}
		name := strings.TrimRight(key, "+-")
		switch {
		case strings.HasSuffix(key, "-"):
			values[name] = slices.Insert(values[name], 0, value)
		case key != name || given[name]:
			values[name] = append(values[name], value)
		default:
			values[name] = []string{value}
		}
		given[name] = true
	}
	var args []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		for _, value := range values[name] {
			args = append(args, "--"+name+"="+value)
		}
	}
	return args
}

// k3sNodeName is the name in the kubelet's certificate, which k3s gets anew at each start. Its
// options don't tell it: with-node-id adds a random part.
func (h host) k3sNodeName(agent string) (string, error) {
	path := filepath.Join(agent, "client-kubelet.crt")
	data, _, err := h.tree.read(path, maxFileBytes)
	if err != nil {
		return "", fmt.Errorf("%w: read the node's name: %w", errUntold, err)
	}
	if block, _ := pem.Decode(data); block != nil {
		if certificate, err := x509.ParseCertificate(block.Bytes); err == nil {
			if name, ok := strings.CutPrefix(certificate.Subject.CommonName, "system:node:"); ok {
				return name, nil
			}
		}
	}
	return "", fmt.Errorf("%w: %s is not the certificate of a node", errUntold, path)
}
