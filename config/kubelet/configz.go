package kubelet

import (
	"errors"
	"fmt"
	"path/filepath"
)

// k3sFromServer takes the settings of k3s' kubelet from its /configz, which has all that a
// configuration file can set.
func (h host) k3sFromServer() (Settings, error) {
	if h.Configz == nil {
		return Settings{}, errors.New("this command does not do that")
	}
	if len(h.roots) > 1 {
		return Settings{}, fmt.Errorf("it seems to have several root folders: %q", h.roots)
	}
	data, err := h.Configz(h.pid)
	if err != nil {
		return Settings{}, err
	}
	s, certificate, err := fromConfigz(data)
	if err != nil {
		return Settings{}, fmt.Errorf("understand its answer: %v", err) //nolint:errorlint // no file is at fault
	}
	if filepath.Base(certificate) != "serving-kubelet.crt" {
		return Settings{}, fmt.Errorf("its tlsCertFile %q does not show where k3s keeps its data", certificate)
	}
	agent := filepath.Dir(certificate)
	name, err := h.k3sNodeName(agent)
	if err != nil {
		return Settings{}, err
	}
	seen := Origin{Kind: Running}
	s.RootDir, s.NodeName = Setting[string]{h.roots[0], seen}, Setting[string]{name, seen}
	s.Kubeconfig = Setting[string]{filepath.Join(agent, "kubelet.kubeconfig"), seen}
	s.Version = h.version
	return s, nil
}

// fromConfigz reads an answer of /configz, and its tlsCertFile.
func fromConfigz(data []byte) (s Settings, certificate string, err error) {
	answer, err := file{source: Source{Kind: Running, Path: "/configz"}, data: data}.json(false)
	if err != nil {
		return Settings{}, "", err
	}
	config := answer.get("kubeletconfig")
	if config == nil || config.get("containerRuntimeEndpoint") == nil {
		return Settings{}, "", errors.New("it is not a kubelet's configuration")
	}
	// The defaults come first, because a 0 in the answer is what the kubelet runs with.
	fields := schema(&s)
	for _, f := range fields {
		if f.key != "" {
			f.slot.fill()
		}
	}
	if err := decodeTree(config, fields, false); err != nil {
		return Settings{}, "", err
	}
	// Only flags limit dead containers. Without a limit none is taken for surplus.
	s.MaxDeadPerContainer.Value, s.MaxDeadContainers.Value = -1, -1
	if n := config.get("tlsCertFile"); n != nil {
		certificate = n.text
	}
	return s, certificate, nil
}
