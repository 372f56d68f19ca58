// Package endpoint finds where a node's kubelet gets its runtime's socket from, and how to change
// only that: the place that is effective, and that an upgrade of the node does not overwrite. It
// reads files and writes none.
//
// It imports only systemd, for the names of folders. install may import it, and config/kubelet for
// the command of a service.
package endpoint

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/cleave-cri/cleave/systemd"
)

// ErrUnknown says that the node's setup is not recognized, so that nothing is changed. Its message
// says what to do by hand.
var ErrUnknown = errors.New("can't find out how this node's kubelet gets its runtime endpoint")

// Shape is a typical setup of a node.
type Shape string

// The shapes.
const (
	// KubeadmFlags: --container-runtime-endpoint in kubeadm's file of flags, as kubeadm before 1.35
	// writes it.
	KubeadmFlags Shape = "kubeadm's file of flags"
	// KubeadmInstance: kubeadm's instance configuration, from which it rewrites the kubelet's file
	// at each upgrade.
	KubeadmInstance Shape = "kubeadm's instance configuration"
	// File: the kubelet's configuration file.
	File Shape = "the kubelet's configuration file"
	// DropIn: the folder of drop-ins of --config-dir.
	DropIn Shape = "the kubelet's folder of drop-ins"
	// K3s: a kubelet in k3s or rke2 with a containerd of its own.
	K3s Shape = "k3s with an external containerd"
	// Unit: a flag in the kubelet's unit, or in one of its environment files.
	Unit Shape = "the kubelet's unit"
)

// Usual places.
const (
	kubeadmFlagsFile = "/var/lib/kubelet/kubeadm-flags.env"
	instanceFile     = "instance-config.yaml"
	dropInName       = "99-cleave.conf"
	unitDropIn       = "99-cleave.conf"

	flagName = "container-runtime-endpoint"
	keyName  = "containerRuntimeEndpoint"
	imageKey = "imageServiceEndpoint"

	// standard is the kubelet's default (v1.37, pkg/kubelet/apis/config/v1beta1/defaults.go).
	standard = "unix:///run/containerd/containerd.sock"
)

// Change is the new content of a file.
type Change struct {
	Path string
	// Before is nil if there is no such file.
	Before *string
	After  string
	// Old and New are the endpoints; Old is empty if none was written.
	Old, New string
}

// Finding is how a node's kubelet gets its runtime's endpoint.
type Finding struct {
	Shape Shape
	// Service is the unit to restart.
	Service string
	// Endpoint is the kubelet's present endpoint, as written.
	Endpoint string
	// InUnit says that a change affects unit files, which systemd has to reload.
	InUnit bool
	// Notes are messages for the user.
	Notes []string

	set func(endpoint string) ([]Change, error)
}

// Set returns the changes that give the kubelet another endpoint. There are none if it already has
// that endpoint.
func (f Finding) Set(endpoint string) ([]Change, error) {
	if Same(f.Endpoint, endpoint) {
		return nil, nil
	}
	changes, err := f.set(endpoint)
	if err != nil {
		return nil, err
	}
	for i := range changes {
		changes[i].New = endpoint
	}
	return changes, nil
}

// Find examines a node's files below root, usually "/". The error is ErrUnknown, or a system error.
func Find(root string) (Finding, error) {
	t := tree{root: root}
	s, err := t.service("kubelet.service")
	if errors.Is(err, errMissing) {
		return t.findK3s()
	}
	if err != nil {
		return Finding{}, err
	}
	if len(s.argv) == 0 {
		return Finding{}, unknown("kubelet.service has no ExecStart")
	}
	if strings.HasSuffix(s.argv[0].text, "sh") {
		return Finding{}, unknown("kubelet.service starts the kubelet through a shell (%s)", s.argv[0].text)
	}
	if image, _, ok := s.flag("image-service-endpoint"); ok && image != "" {
		return Finding{}, unknown("--image-service-endpoint is also set (%s), but cleave has to serve both: %s", image, ImageRemedy(image))
	}
	if value, file, ok := s.flag(flagName); ok {
		return t.fromFlag(s, value, file)
	}
	return t.fromFiles(s)
}

// IsSOCI reports whether a kubelet's endpoint for images is the SOCI snapshotter's.
func IsSOCI(image string) bool {
	return strings.Contains(image, "soci-snapshotter-grpc") // awslabs/amazon-eks-ami, nodeadm/internal/kubelet/config.go
}

// ImageRemedy says how to be rid of a kubelet's separate endpoint for images.
func ImageRemedy(image string) string {
	if IsSOCI(image) {
		return "use mode observe, or nodes without that endpoint; on EKS the NodeConfig's feature gate FastImagePull sets it at each boot"
	}
	return "remove it first"
}

func unknown(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrUnknown, fmt.Sprintf(format, args...))
}

// fromFlag is a kubelet with --container-runtime-endpoint, which overrides all files.
func (t tree) fromFlag(s service, value, file string) (Finding, error) {
	f := Finding{Shape: Unit, Service: "kubelet.service", Endpoint: value}
	f.InUnit = slices.ContainsFunc(s.files, func(u unitFile) bool { return u.path == file })
	if file == kubeadmFlagsFile {
		f.Shape = KubeadmFlags
		f.Notes = append(f.Notes, "kubeadm before 1.36 takes the endpoint from the node's annotation kubeadm.alpha.kubernetes.io/cri-socket at an upgrade: "+
			"set it to cleave's socket too, and back to the old one after an uninstall")
	}
	if file == nodeadmFile || file == gceFile && t.exists(gceMark) {
		return t.persistent(s, f, file), nil
	}
	if f.InUnit && !strings.HasPrefix(file, systemd.AdminDir+"/") {
		// The distribution's next upgrade would replace its file.
		f.set = func(endpoint string) ([]Change, error) { return t.overrideUnit(s, value, endpoint) }
		return f, nil
	}
	f.set = func(endpoint string) ([]Change, error) {
		change, err := t.changeFlag(s, file, value, endpoint)
		if err != nil {
			return nil, err
		}
		instance := filepath.Join(filepath.Dir(kubeadmFlagsFile), instanceFile)
		if f.Shape != KubeadmFlags || !t.exists(instance) || t.names(instance, endpoint) {
			return []Change{change}, nil
		}
		more, err := t.changeKey(instance, value, endpoint)
		return append([]Change{change}, more), err
	}
	return f, nil
}

// changeFlag replaces the value of a service's flag in the file that has it, where it must occur
// exactly once. It checks the place by reading the service again.
func (t tree) changeFlag(s service, path, old, endpoint string) (Change, error) {
	text, err := t.read(path)
	if err != nil {
		return Change{}, err
	}
	times := 0
	places, values := s.flags(flagName)
	for i, at := range places {
		if s.argv[at].file == path && values[i] == old {
			times++
		}
	}
	var found []string
	for at := 0; old != ""; {
		i := strings.Index(text[at:], old)
		if i < 0 {
			break
		}
		i += at
		at = i + len(old)
		after := text[:i] + endpoint + text[at:]
		if changed, err := t.with(path, after).service(s.name); err == nil && s.differsOnlyIn(changed, flagName, endpoint) {
			found = append(found, after)
		}
	}
	switch {
	case times != 1:
		return Change{}, unknown("%s has --%s %s %d times instead of once", path, flagName, old, times)
	case len(found) != 1:
		return Change{}, unknown("the value of --%[2]s in %[1]s can't be changed separately: write it on one line, without variables or escapes", path, flagName)
	}
	return Change{Path: path, Before: &text, After: found[0], Old: old}, nil
}

// overrideUnit writes a drop-in with the same command except for the endpoint: that is replaced, or
// added as one more flag at the end, because the last one counts.
func (t tree) overrideUnit(s service, old, endpoint string) ([]Change, error) {
	path := filepath.Join(systemd.AdminDir, "kubelet.service.d", unitDropIn)
	if t.exists(path) {
		return nil, unknown("%s already exists", path)
	}
	for _, base := range t.list(filepath.Dir(path), ".conf") {
		if base > unitDropIn {
			return nil, unknown("%s would override cleave's drop-in %s: rename it to sort before that", filepath.Join(filepath.Dir(path), base), unitDropIn)
		}
	}
	write := func(exec string) (Change, bool) {
		c := Change{Path: path, Old: old, After: "# Written by `cleave install`: the command of " + s.execFile + " with another endpoint.\n[Service]\nExecStart=\nExecStart=" + exec + "\n"}
		changed, err := t.with(path, c.After).service(s.name)
		if err != nil {
			return c, false
		}
		value, _, _ := changed.flag(flagName)
		return c, value == endpoint
	}
	if old != "" && strings.Count(s.exec, old) == 1 {
		if c, ok := write(strings.Replace(s.exec, old, endpoint, 1)); ok {
			return []Change{c}, nil
		}
	}
	c, ok := write(s.exec + " --" + flagName + "=" + endpoint)
	if !ok {
		return nil, unknown("can't add another endpoint to the command in %s: %s", s.execFile, s.exec)
	}
	return []Change{c}, nil
}

// nodeadmFile is a file that nodeadm rewrites at each boot of an EKS node, like the kubelet's
// configuration (awslabs/amazon-eks-ami, nodeadm/internal/kubelet).
const nodeadmFile = "/etc/eks/kubelet/environment"

// gceFile is rewritten at each boot of a node of GKE, which has gceMark (kubernetes/kubernetes, cluster/gce/gci:
// start-kubelet in configure-helper.sh).
const gceFile, gceMark = "/etc/default/kubelet", "/etc/srv/kubernetes"

// persistent is for a node that rewrites the effective place at each boot: a drop-in of the
// kubelet's unit stays.
func (t tree) persistent(s service, f Finding, place string) Finding {
	f.Shape, f.InUnit = Unit, true
	f.Notes = append(f.Notes, place+" is rewritten at each boot, so the endpoint is set by a flag in a drop-in of kubelet.service")
	f.set = func(endpoint string) ([]Change, error) { return t.overrideUnit(s, "", endpoint) }
	return f
}

// fromFiles is a kubelet that gets its endpoint from its configuration.
func (t tree) fromFiles(s service) (Finding, error) {
	f := Finding{Service: "kubelet.service"}
	config, _, hasConfig := s.flag("config")
	dir, _, hasDir := s.flag("config-dir")
	if !hasConfig && !hasDir {
		return Finding{}, unknown("the kubelet has neither --%s nor --config nor --config-dir", flagName)
	}
	var value, image string
	if hasConfig {
		text, err := t.read(config)
		if err != nil {
			return Finding{}, unknown("the kubelet's configuration file %s: %v", config, err)
		}
		if value, image, err = keys(text); err != nil {
			return Finding{}, unknown("the kubelet's configuration file %s: %v", config, err)
		}
	}
	if hasDir {
		for _, base := range t.list(dir, ".conf") {
			path := filepath.Join(dir, base)
			text, err := t.read(path)
			if err != nil {
				return Finding{}, err
			}
			v, i, err := keys(text)
			if err != nil {
				return Finding{}, unknown("the drop-in %s: %v", path, err)
			}
			if v != "" {
				value = v
				if base > dropInName {
					return Finding{}, unknown("%s sets the endpoint and would override cleave's drop-in %s: rename it to sort before that", path, dropInName)
				}
			}
			if i != "" {
				image = i
			}
		}
	}
	if image != "" {
		return Finding{}, unknown("%s is also set (%s), but cleave has to serve both: %s", imageKey, image, ImageRemedy(image))
	}
	f.Endpoint = value
	if value == "" {
		f.Endpoint = standard
	}
	instance := filepath.Join(filepath.Dir(config), instanceFile)
	switch {
	case t.exists(nodeadmFile):
		return t.persistent(s, f, config), nil
	case hasDir && t.exists(dir):
		f.Shape = DropIn
		f.set = func(endpoint string) ([]Change, error) { return t.addDropIn(dir, value, endpoint) }
	case t.exists(instance):
		f.Shape = KubeadmInstance
		f.set = func(endpoint string) ([]Change, error) {
			var out []Change
			for _, path := range []string{instance, config} {
				if t.names(path, endpoint) {
					continue
				}
				c, err := t.changeKey(path, value, endpoint)
				if err != nil {
					return nil, err
				}
				out = append(out, c)
			}
			return out, nil
		}
	default:
		f.Shape = File
		if t.exists("/etc/kubernetes/kubelet.conf") {
			f.Notes = append(f.Notes, "kubeadm upgrade rewrites "+config+": run `cleave doctor` afterwards, and `cleave install` again if the kubelet is connected to the runtime")
		}
		f.set = func(endpoint string) ([]Change, error) {
			c, err := t.changeKey(config, value, endpoint)
			return []Change{c}, err
		}
	}
	return f, nil
}

func (t tree) addDropIn(dir, old, endpoint string) ([]Change, error) {
	path := filepath.Join(dir, dropInName)
	if t.exists(path) {
		return nil, unknown("%s already exists", path)
	}
	return []Change{{Path: path, Old: old, After: "# Written by `cleave install`.\napiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n" +
		keyName + ": " + endpoint + "\n"}}, nil
}

// names reports whether a KubeletConfiguration has an endpoint already: of two files that an
// install has changed, only one may have been overwritten since.
func (t tree) names(path, endpoint string) bool {
	text, err := t.read(path)
	if err != nil {
		return false
	}
	value, _, err := keys(text)
	return err == nil && Same(value, endpoint)
}

// keys reads the two endpoints of a KubeletConfiguration, YAML or JSON.
func keys(text string) (runtime, image string, _ error) {
	values, err := decode(text)
	if err != nil {
		return "", "", err
	}
	for key, into := range map[string]*string{keyName: &runtime, imageKey: &image} {
		switch v := values[key].(type) {
		case nil:
		case string:
			*into = v
		default:
			return "", "", fmt.Errorf("%s is not a text", key)
		}
	}
	return runtime, image, nil
}

func decode(text string) (map[string]any, error) {
	d := yaml.NewDecoder(strings.NewReader(strings.TrimPrefix(text, byteOrderMark)))
	var out map[string]any
	if err := d.Decode(&out); errors.Is(err, io.EOF) {
		return map[string]any{}, nil
	} else if err != nil {
		return nil, err
	}
	for more := any(nil); d.Decode(&more) == nil; {
		if more != nil {
			return nil, errors.New("it has several documents")
		}
	}
	return out, nil
}

// keyText matches a key at the start of a line of YAML, or in JSON: its value ends at a blank, a
// quote, a comma or a bracket. Endpoints contain none of these.
func keyText(key string) *regexp.Regexp {
	return regexp.MustCompile(`(?m)(?:^ *` + key + `[ \t]*:[ \t]*["']?|"` + key + `"[ \t\r\n]*:[ \t\r\n]*")([^\s"',}#]*)`)
}

// changeKey replaces the endpoint in a KubeletConfiguration, or adds it at the end if there is
// none. It checks that everything else stays the same.
func (t tree) changeKey(path, old, endpoint string) (Change, error) {
	text, err := t.read(path)
	if err != nil {
		return Change{}, unknown("%s: %v", path, err)
	}
	return changeText(path, text, keyName, old, endpoint)
}

func changeText(path, text, key, old, endpoint string) (Change, error) {
	plain, marked := strings.CutPrefix(text, byteOrderMark)
	before, err := decode(plain)
	if err != nil {
		return Change{}, unknown("%s: %v", path, err)
	}
	was, there := before[key]
	empty := there && (was == nil || was == "") // which counts as not given
	if there && !empty && was != old {
		return Change{}, unknown("%s has %v, but the kubelet uses %s", path, was, old)
	}
	var after string
	places := keyText(key).FindAllStringSubmatchIndex(plain, -1)
	switch {
	case empty && len(places) == 1:
		// The line is rewritten up to a comment at its end.
		at := places[0][2]
		end := at + len(emptyValue.FindString(plain[at:]))
		value := endpoint
		if quoted := at > 0 && strings.ContainsRune(`"'`, rune(plain[at-1])); !quoted {
			value = " " + endpoint
			at = places[0][0] + strings.Index(plain[places[0][0]:], ":") + 1
		}
		after = plain[:at] + value + plain[end:]
	case there && len(places) == 1 && plain[places[0][2]:places[0][3]] == old:
		after = plain[:places[0][2]] + endpoint + plain[places[0][3]:]
	case there || len(places) > 0:
	case strings.HasPrefix(strings.TrimSpace(plain), "{"):
		member := fmt.Sprintf("{%q: %q", key, endpoint)
		if len(before) > 0 {
			member += ","
		}
		after = strings.Replace(plain, "{", member, 1)
	default:
		after = addKey(plain, key+": "+endpoint)
	}
	now, err := decode(after)
	if after == "" || err != nil || !onlyDiffers(before, now, key, endpoint) {
		return Change{}, unknown("the value of %[2]s in %[1]s can't be changed separately: write it as a plain value, on one line with its key", path, key)
	}
	if marked {
		after = byteOrderMark + after
	}
	c := Change{Path: path, Before: &text, After: after}
	if !empty {
		c.Old = old
	}
	return c, nil
}

// emptyValue matches an empty value (YAML 1.1, null).
var emptyValue = regexp.MustCompile(`^(?:~|null|Null|NULL)?`)

var (
	// firstKey matches the first line of a document's content, and its indentation.
	firstKey = regexp.MustCompile(`(?m)^( *)[\pL"']`)
	// documentEnd matches a marker that ends a document, with what may follow it.
	documentEnd = regexp.MustCompile(`(?m)^(?:\.\.\.|---)[ \t]*(?:#.*)?\r?$`)
)

// addKey adds a line at the end of a YAML document.
func addKey(text, line string) string {
	newline := "\n"
	if strings.Contains(text, "\r\n") {
		newline = "\r\n"
	}
	begin, end := len(text), len(text)
	if at := firstKey.FindStringSubmatchIndex(text); at != nil {
		begin, line = at[0], text[at[2]:at[3]]+line
	}
	if at := documentEnd.FindStringIndex(text[begin:]); at != nil {
		end = begin + at[0]
	}
	if end > 0 && text[end-1] != '\n' {
		line = newline + line
	}
	return text[:end] + line + newline + text[end:]
}

// onlyDiffers reports whether two configurations are equal except for one key, which has the given
// value in the second.
func onlyDiffers(before, after map[string]any, key, value string) bool {
	if after[key] != value {
		return false
	}
	delete(before, key)
	delete(after, key)
	a, errA := yaml.Marshal(before)
	b, errB := yaml.Marshal(after)
	return errA == nil && errB == nil && string(a) == string(b)
}

// Same reports whether the kubelet treats two endpoints as equal: it takes a path for unix://PATH.
func Same(a, b string) bool {
	return strings.TrimPrefix(a, "unix://") == strings.TrimPrefix(b, "unix://")
}

// Socket is the path in an endpoint, in a form for comparisons: /var/run is replaced by /run, which
// it leads to. Empty if it is not a unix socket.
func Socket(endpoint string) string {
	path := strings.TrimPrefix(endpoint, "unix://")
	if !strings.HasPrefix(path, "/") {
		return ""
	}
	path = filepath.Clean(path)
	if rest, ok := strings.CutPrefix(path, "/var/run/"); ok {
		return "/run/" + rest
	}
	return path
}
