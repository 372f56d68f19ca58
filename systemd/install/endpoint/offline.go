package endpoint

import (
	"errors"
	"path/filepath"
	"strings"
)

// FindOffline is [Find] for a node that may not have joined a cluster yet. Its kubelet then has a
// unit, whose arguments and configuration are written later, as by kubeadm and nodeadm. A flag at
// the end of its command overrides whatever they write.
func FindOffline(root string) (Finding, error) {
	f, err := Find(root)
	if !errors.Is(err, ErrUnknown) {
		return f, err
	}
	t := tree{root: root}
	s, unread := t.service("kubelet.service")
	if unread != nil || len(s.argv) == 0 || strings.HasSuffix(s.argv[0].text, "sh") || t.configured(s) {
		return f, err
	}
	if image, _, _ := s.flag("image-service-endpoint"); image != "" {
		return f, err
	}
	return Finding{
		Shape: Unit, Service: "kubelet.service", Endpoint: standard, InUnit: true,
		Notes: []string{"the kubelet has no configuration yet, so its endpoint is set by a flag in a drop-in of kubelet.service"},
		set:   func(endpoint string) ([]Change, error) { return t.overrideUnit(s, "", endpoint) },
	}, nil
}

// PodLogsDir is the folder of pods' logs that the files of a node's kubelet name; empty if they name
// none.
func PodLogsDir(root string) (dir string) {
	t := tree{root: root}
	s, err := t.service("kubelet.service")
	if err != nil {
		return ""
	}
	config, _, _ := s.flag("config")
	files := []string{config}
	if dropIns, _, ok := s.flag("config-dir"); ok {
		for _, name := range t.list(dropIns, ".conf") {
			files = append(files, filepath.Join(dropIns, name))
		}
	}
	for _, file := range files {
		text, _ := t.read(file)   //nolint:errcheck // then it names none
		values, _ := decode(text) //nolint:errcheck // as above
		if named, ok := values["podLogsDir"].(string); ok && filepath.IsAbs(named) {
			dir = named
		}
	}
	return dir
}

// Configured reports whether a node's kubelet has what it needs to start. One that is part of
// another program always has.
func Configured(root string) bool {
	t := tree{root: root}
	s, err := t.service("kubelet.service")
	return err != nil || t.configured(s)
}

// MissingConfig is the configuration file that a node's kubelet waits for; empty if it waits for none.
func MissingConfig(root string) string {
	t := tree{root: root}
	s, err := t.service("kubelet.service")
	if err != nil || t.configured(s) {
		return ""
	}
	config, _, _ := s.flag("config")
	return config
}

func (t tree) configured(s service) bool {
	if config, _, ok := s.flag("config"); ok {
		return t.exists(config)
	}
	return len(s.argv) > 1
}

// OwnContainerd are the units of a k3s or rke2 that starts its own containerd. rke2 brings those of
// both roles, of which a node starts one.
func OwnContainerd(root string) (units []string) {
	t := tree{root: root}
	if _, err := t.findK3s(); err == nil {
		return nil
	}
	for _, d := range distributions() {
		for _, name := range d.services {
			if _, err := t.service(name); err == nil {
				units = append(units, name)
			}
		}
	}
	return units
}
