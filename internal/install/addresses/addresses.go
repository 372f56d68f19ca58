// Package addresses releases the network addresses of pods' sandboxes that containerd has forgotten. Nothing else tells the
// network plugin that they are gone, so it would run out of addresses.
package addresses

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/containernetworking/cni/libcni"
)

// Node is where the plugins and their records are.
type Node struct {
	// CacheDir has a file for each attachment of a sandbox to a network; empty for the usual folder.
	CacheDir string
	// Known returns the IDs of the runtime's sandboxes, and PluginDirs the folders of the plugins. They are called only if needed.
	Known, PluginDirs func() ([]string, error)
}

// Release deletes the attachments of the sandboxes that the runtime does not know and whose network namespace is gone. It returns
// the names of their pods.
func (n Node) Release(ctx context.Context) (pods []string, _ error) {
	all, err := libcni.NewCNIConfigWithCacheDir(nil, n.CacheDir, nil).GetCachedAttachments("")
	if err != nil {
		return nil, fmt.Errorf("list the network attachments of pods: %w", err)
	}
	forgotten := ended(all)
	if len(forgotten) == 0 {
		return nil, nil
	}
	known, err := n.Known()
	if err != nil {
		return nil, err
	}
	forgotten = slices.DeleteFunc(forgotten, func(a *libcni.NetworkAttachment) bool { return slices.Contains(known, a.ContainerID) })
	if len(forgotten) == 0 {
		return nil, nil
	}
	dirs, err := n.PluginDirs()
	if err != nil {
		return nil, err
	}
	plugins := libcni.NewCNIConfigWithCacheDir(dirs, n.CacheDir, nil)
	var failed error
	for _, a := range forgotten {
		if err := release(ctx, plugins, a); err != nil {
			failed = errors.Join(failed, fmt.Errorf("release the address of pod %s in network %s: %w", podOf(a), a.Network, err))
		} else if !slices.Contains(pods, podOf(a)) {
			pods = append(pods, podOf(a))
		}
	}
	return pods, failed
}

// ended returns the attachments of pods that have no network namespace any more. Some plugins go by the name of a pod, so a pod
// that has a new sandbox keeps its old attachments too.
func ended(all []*libcni.NetworkAttachment) []*libcni.NetworkAttachment {
	running := map[string]bool{}
	for _, a := range all {
		if _, err := os.Stat(a.NetNS); a.NetNS == "" || !errors.Is(err, fs.ErrNotExist) {
			running[podOf(a)] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(all), func(a *libcni.NetworkAttachment) bool { return podOf(a) == "" || running[podOf(a)] })
}

// podOf is namespace/name; empty for an attachment that is not a pod's.
func podOf(a *libcni.NetworkAttachment) string {
	args := map[string]string{}
	for _, pair := range a.CniArgs {
		args[pair[0]] = pair[1]
	}
	if args["K8S_POD_NAME"] == "" {
		return ""
	}
	return args["K8S_POD_NAMESPACE"] + "/" + args["K8S_POD_NAME"]
}

// release uses the configuration with which the attachment was made.
func release(ctx context.Context, plugins *libcni.CNIConfig, a *libcni.NetworkAttachment) error {
	network, err := libcni.NetworkConfFromBytes(a.Config)
	if err != nil {
		return err
	}
	return plugins.DelNetworkList(ctx, network, &libcni.RuntimeConf{ContainerID: a.ContainerID, IfName: a.IfName, Args: a.CniArgs, CapabilityArgs: a.CapabilityArgs})
}
