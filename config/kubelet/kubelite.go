package kubelet

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
)

const (
	kubeliteFlag = "kubelet-args-file"
	kubeliteFile = "/var/snap/microk8s/current/args/kubelet"
)

// kubelite reads the settings of microk8s' kubelet, whose arguments are in a file.
func (h host) kubelite() (Settings, error) {
	own := options{}
	own.add(h.argv[1:], map[string]string{kubeliteFlag: kubeliteFlag})
	f, err := h.tree.file(Arguments, h.tree.abs(cmp.Or(own.last(kubeliteFlag), kubeliteFile)))
	if err != nil {
		return Settings{}, err
	}
	data, err := readFile(h.path(strconv.Itoa(h.pid), "environ"), maxArgsBytes)
	if err != nil {
		return Settings{}, fmt.Errorf("read its environment: %w", err)
	}
	environment := map[string]string{}
	for _, variable := range splitArgs(data) {
		name, value, _ := strings.Cut(variable, "=")
		environment[name] = value
	}
	if !h.version.Known() {
		h.version = parseVersion(environment["SNAP_VERSION"])
	}
	s, err := h.assemble(kubeliteArgs(string(f.data), environment))
	if errors.Is(err, errUntold) {
		return Settings{}, fmt.Errorf("%w. Run `snap restart microk8s.daemon-kubelite`", err)
	}
	if err != nil {
		return Settings{}, err
	}
	f.source.ReadBy = h.kubeletStarted(s)
	s.Sources = append(s.Sources, f.source)
	return s, nil
}

// kubeliteArgs splits the file as kubelite does (cmd/kubelite/app/options in microk8s' patch to
// Kubernetes): quotes are dropped and don't protect spaces.
func kubeliteArgs(text string, environment map[string]string) []string {
	var args []string
	unquote := strings.NewReplacer(`"`, "", "'", "")
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		for word := range strings.SplitSeq(unquote.Replace(line), " ") {
			args = append(args, os.Expand(word, func(name string) string { return environment[name] }))
		}
	}
	return args
}
