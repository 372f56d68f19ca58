package kubelet

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cleave-cri/cleave/systemd/install/endpoint"
)

const k3sConfigFile = "/etc/rancher/k3s/config.yaml"

// k3sFlags are the flags of k3s that concern its kubelet and take a value, by each of their names.
var k3sFlags = map[string]string{
	"config": "config", "c": "config", "data-dir": "data-dir", "d": "data-dir", "kubelet-arg": "kubelet-arg",
	"container-runtime-endpoint": "container-runtime-endpoint", "image-service-endpoint": "image-service-endpoint",
}

// k3sOptions reads k3s' own options, and lists the files that they come from. The command line
// comes after the configuration, so that it overrides a value and extends a list (k3s,
// pkg/configfilearg).
func (h host) k3sOptions() (options, []Source, error) {
	command, err := h.k3sCommand()
	if err != nil {
		return nil, nil, fmt.Errorf("%w, because k3s hides them: %w", errUntold, err)
	}
	line := options{}
	line.add(command.Args[1:], k3sFlags)
	// Of several files the first counts.
	path := cmp.Or(slices.Concat([]string{command.Environment["K3S_CONFIG_FILE"]}, line["config"], []string{k3sConfigFile})...)
	if !filepath.IsAbs(path) {
		return nil, nil, fmt.Errorf("%w: its configuration is not named by an absolute path", errUntold)
	}
	own, sources, err := h.k3sConfig(path)
	if err != nil {
		return nil, nil, err
	}
	own.add(command.Args[1:], k3sFlags)
	if slices.Contains(command.Args, "--docker") || slices.Contains(command.Args, "--docker=true") {
		own["docker"] = []string{"true"}
	}
	if own.last("data-dir") == "" {
		own["data-dir"] = []string{command.Environment["K3S_DATA_DIR"]}
	}
	for _, name := range command.Files {
		if info, err := h.tree.stat(name); err == nil {
			sources = append(sources, Source{Kind: Arguments, Path: name, Modified: info.ModTime()})
		}
	}
	return own, sources, nil
}

// k3sCommand is the command of the service that k3s runs in. k3s erases its arguments, but the
// space that they took remains, and the command has to fill it.
func (h host) k3sCommand() (endpoint.Command, error) {
	service, err := h.service()
	if err != nil {
		return endpoint.Command{}, err
	}
	c, err := endpoint.CommandOf(h.path(strconv.Itoa(h.pid), "root"), service)
	if err != nil {
		return endpoint.Command{}, err
	}
	// The name is the process's own: with --log k3s starts itself again under a shorter one.
	cut := strings.LastIndexByte(h.argv[0], ' ')
	name, role := h.argv[0][:cut], h.argv[0][cut+1:]
	if len(c.Args) < 2 || !slices.Contains(c.Args[1:], role) ||
		len(name+" "+strings.Join(c.Args[1:], " ")) != len(strings.Join(h.argv, " ")) {
		return endpoint.Command{}, fmt.Errorf("it was not started with the command that %s has now", service)
	}
	return c, nil
}

// service is the systemd service that the process runs in.
func (h host) service() (string, error) {
	groups, err := h.cgroups(strconv.Itoa(h.pid))
	if err != nil {
		return "", fmt.Errorf("its cgroup is unknown: %w", err)
	}
	for _, hierarchy := range slices.Sorted(maps.Keys(groups)) {
		for _, name := range slices.Backward(strings.Split(groups[hierarchy], "/")) {
			if strings.HasSuffix(name, ".service") {
				return name, nil
			}
		}
	}
	return "", errors.New("it is not a service of systemd")
}

// k3sConfig reads a configuration file and those in the folder PATH.d, which may all be missing. A
// later key replaces an earlier one, unless it ends in +.
func (h host) k3sConfig(path string) (options, []Source, error) {
	entries, err := h.tree.list(path + ".d")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, &FileError{Path: path + ".d", Err: err}
	}
	paths := []string{path}
	for _, e := range entries {
		if extension := strings.ToLower(filepath.Ext(e.Name())); !e.IsDir() && (extension == ".yaml" || extension == ".yml") {
			paths = append(paths, filepath.Join(path+".d", e.Name()))
		}
	}
	own := options{}
	var sources []Source
	for _, path := range paths {
		f, err := h.tree.file(Arguments, path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			err = own.addFile(f)
		}
		if err != nil {
			return nil, nil, err
		}
		sources = append(sources, f.source)
	}
	return own, sources, nil
}

// addFile reads the options in a configuration file of k3s.
func (o options) addFile(f file) error {
	root, err := f.yaml(false)
	if err != nil {
		return err
	}
	if root.kind != object && root.kind != null {
		return f.fault(root.from.Line, "", "the file must hold a map, not %s", root.kind)
	}
	for _, e := range root.entries {
		key, extends := strings.CutSuffix(e.key, "+")
		name := cmp.Or(k3sFlags[key], key)
		if !extends {
			o[name] = nil
		}
		items := e.value.items
		if e.value.kind != list && e.value.kind != null {
			items = []*node{e.value}
		}
		for _, item := range items {
			o[name] = append(o[name], item.text)
		}
	}
	return nil
}
