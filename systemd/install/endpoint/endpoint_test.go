package endpoint_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/systemd/install/endpoint"
)

const (
	old      = "unix:///run/containerd/containerd.sock"
	wanted   = "unix:///run/cleave/cleave.sock"
	unit     = "etc/systemd/system/kubelet.service"
	file     = "etc/kubelet.yaml"
	withFile = "[Service]\nExecStart=/usr/bin/kubelet --config /etc/kubelet.yaml\n"
)

func tree(t *testing.T, files map[string]string) string {
	t.Helper()
	root := t.TempDir()
	for name, text := range files {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

// TestRefused: a setup that is not clearly recognized is not changed, and the message names the
// problem.
func TestRefused(t *testing.T) {
	t.Parallel()
	flag := "--container-runtime-endpoint=" + old
	for _, tc := range []struct {
		name  string
		files map[string]string
		says  string
	}{
		{"no kubelet at all", nil, "neither a kubelet.service"},
		{"started by a shell", map[string]string{unit: "[Service]\nExecStart=/bin/sh -c 'exec kubelet " + flag + "'\n"}, "shell"},
		{"nothing says where", map[string]string{unit: "[Service]\nExecStart=/usr/bin/kubelet --v=2\n"}, "neither"},
		{"no command", map[string]string{unit: "[Service]\nType=notify\n"}, "no ExecStart"},
		{"another image endpoint as a flag", map[string]string{unit: "[Service]\nExecStart=/usr/bin/kubelet " + flag + " --image-service-endpoint=unix:///x\n"}, "image-service-endpoint"},
		{"another image endpoint in the file", map[string]string{unit: withFile, file: "imageServiceEndpoint: unix:///x\n"}, "imageServiceEndpoint"},
		{"the flag twice in one file", map[string]string{unit: "[Service]\nExecStart=/usr/bin/kubelet " + flag + " " + flag + "\n"}, "2 times"},
		{"the file is away", map[string]string{unit: withFile}, "kubelet.yaml"},
		{"the file is no YAML", map[string]string{unit: withFile, file: "a: [\n"}, "kubelet.yaml"},
		{"two documents", map[string]string{unit: withFile, file: "a: 1\n---\nb: 2\n"}, "several documents"},
		{"a number for the endpoint", map[string]string{unit: withFile, file: "containerRuntimeEndpoint: 7\n"}, "not a text"},
		{"an anchor", map[string]string{unit: withFile, file: "containerRuntimeEndpoint: &e " + old + "\nother: *e\n"}, "changed separately"},
		{"a folded value", map[string]string{unit: withFile, file: "containerRuntimeEndpoint: >-\n  " + old + "\n"}, "changed separately"},
		{"flow style", map[string]string{unit: withFile, file: "{kind: KubeletConfiguration, containerRuntimeEndpoint: '" + old + "'}\n"}, "changed separately"},
		{"the text is in another value too", map[string]string{unit: withFile, file: "text: |\n  x\ncontainerRuntimeEndpoint: " + old + "\nmore: '\n\ncontainerRuntimeEndpoint: a'\n"}, "changed separately"},
		{
			"a later drop-in", map[string]string{
				unit: "[Service]\nExecStart=/usr/bin/kubelet --config-dir=/etc/kubelet.d\n", "etc/kubelet.d/99-z.conf": "containerRuntimeEndpoint: " + old + "\n",
			}, "99-z.conf",
		},
		{"k3s with its own containerd", map[string]string{"etc/systemd/system/k3s.service": "[Service]\nExecStart=/usr/local/bin/k3s server\n"}, "its own containerd"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			f, err := endpoint.Find(tree(t, tc.files))
			if err == nil {
				_, err = f.Set(wanted)
			}
			if !errors.Is(err, endpoint.ErrUnknown) || !strings.Contains(err.Error(), tc.says) {
				t.Errorf("got %v, want ErrUnknown that says %q", err, tc.says)
			}
		})
	}
}

// TestChanged are places in which only the endpoint may change.
func TestChanged(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name        string
		files       map[string]string
		path, after string
	}{
		{
			"JSON", map[string]string{unit: withFile, file: "{\"kind\": \"KubeletConfiguration\",\n \"containerRuntimeEndpoint\" : \"" + old + "\", \"maxPods\": 5}\n"},
			"/" + file, "{\"kind\": \"KubeletConfiguration\",\n \"containerRuntimeEndpoint\" : \"" + wanted + "\", \"maxPods\": 5}\n",
		},
		{
			"JSON without the key", map[string]string{unit: withFile, file: "{\n \"maxPods\": 5\n}"},
			"/" + file, "{\"containerRuntimeEndpoint\": \"" + wanted + "\",\n \"maxPods\": 5\n}",
		},
		{
			"indented, between markers", map[string]string{unit: withFile, file: "---\n# a\n  maxPods: 5\n---\n"},
			"/" + file, "---\n# a\n  maxPods: 5\n  containerRuntimeEndpoint: " + wanted + "\n---\n",
		},
		{
			"indented with the key", map[string]string{unit: withFile, file: "  containerRuntimeEndpoint: " + old + "\n  maxPods: 5\n"},
			"/" + file, "  containerRuntimeEndpoint: " + wanted + "\n  maxPods: 5\n",
		},
		{
			"single quotes and a comment of the same text", map[string]string{unit: withFile, file: "# containerRuntimeEndpoint: a\ncontainerRuntimeEndpoint: '" + old + "' # b\n"},
			"/" + file, "# containerRuntimeEndpoint: a\ncontainerRuntimeEndpoint: '" + wanted + "' # b\n",
		},
		{
			"a file of variables", map[string]string{
				unit: "[Service]\nEnvironmentFile=/etc/sysconfig/kubelet\nExecStart=/usr/bin/kubelet --v=2 $ARGS\n", "etc/sysconfig/kubelet": "# ARGS\nARGS='--container-runtime-endpoint " + old + " --v=4'\n",
			},
			"/etc/sysconfig/kubelet", "# ARGS\nARGS='--container-runtime-endpoint " + wanted + " --v=4'\n",
		},
		{
			"a distribution's unit", map[string]string{
				"usr/lib/systemd/system/kubelet.service": "[Service]\nExecStart=/usr/bin/kubelet \\\n --container-runtime-endpoint=" + old + "\n",
			},
			"/etc/systemd/system/kubelet.service.d/99-cleave.conf",
			"# Written by `cleave install`: the command of /usr/lib/systemd/system/kubelet.service with another endpoint.\n[Service]\nExecStart=\n" +
				"ExecStart=/usr/bin/kubelet   --container-runtime-endpoint=" + wanted + "\n",
		},
		{
			"a distribution's unit whose flag is in a variable", map[string]string{
				"usr/lib/systemd/system/kubelet.service": "[Service]\nEnvironment=\"ARGS=--container-runtime-endpoint=" + old + "\"\nExecStart=/usr/bin/kubelet $ARGS\n",
			},
			"/etc/systemd/system/kubelet.service.d/99-cleave.conf",
			"# Written by `cleave install`: the command of /usr/lib/systemd/system/kubelet.service with another endpoint.\n[Service]\nExecStart=\n" +
				"ExecStart=/usr/bin/kubelet $ARGS --container-runtime-endpoint=" + wanted + "\n",
		},
		{
			"the last flag counts", map[string]string{
				unit: "[Service]\nEnvironment=A=--container-runtime-endpoint=unix:///first.sock\nExecStart=/usr/bin/kubelet ${A} --container-runtime-endpoint " + old + "\n",
			},
			"/" + unit, "[Service]\nEnvironment=A=--container-runtime-endpoint=unix:///first.sock\nExecStart=/usr/bin/kubelet ${A} --container-runtime-endpoint " + wanted + "\n",
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			f, err := endpoint.Find(tree(t, tc.files))
			if err != nil {
				t.Fatal(err)
			}
			changes, err := f.Set(wanted)
			if err != nil || len(changes) != 1 || f.Endpoint != old {
				t.Fatalf("found %s, changes %v (%v)", f.Endpoint, changes, err)
			}
			if c := changes[0]; c.Path != tc.path || c.After != tc.after {
				t.Errorf("%s becomes\n%q, want %s\n%q", c.Path, c.After, tc.path, tc.after)
			}
			if none, err := f.Set(f.Endpoint); err != nil || len(none) != 0 {
				t.Errorf("what is so already is changed: %v (%v)", none, err)
			}
		})
	}
}

// kubeadmDropIn is kubeadm's drop-in of the kubelet's unit, with a line for its file of flags.
const kubeadmDropIn = "[Service]\nEnvironment=\"KUBELET_CONFIG_ARGS=--config=/etc/kubelet.yaml\"\nEnvironmentFile=-ENV\nEnvironmentFile=-/etc/default/kubelet\nExecStart=\n" +
	"ExecStart=/usr/bin/kubelet $KUBELET_CONFIG_ARGS $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS\n"

// TestKubeadmFlagsAsSystemdReadsThem: however the file of flags is written, its flag is found,
// since it overrides the kubelet's file, and changed there.
func TestKubeadmFlagsAsSystemdReadsThem(t *testing.T) {
	t.Parallel()
	const flags = "/var/lib/kubelet/kubeadm-flags.env"
	for name, text := range map[string]string{
		"one line":               `KUBELET_KUBEADM_ARGS="--v=2 --container-runtime-endpoint=` + old + ` --node-labels=a=b"` + "\n",
		"several lines":          "KUBELET_KUBEADM_ARGS=\"--v=2\n  --container-runtime-endpoint=" + old + "\n  --node-labels=a=b\"\n",
		"the value on a line":    "KUBELET_KUBEADM_ARGS=\"--container-runtime-endpoint\n" + old + "\"\n",
		"a quoted word first":    `KUBELET_KUBEADM_ARGS='"--node-labels=a=b" --container-runtime-endpoint=` + old + `'`,
		"escaped quotes":         `KUBELET_KUBEADM_ARGS="--node-labels=\"a=b\" --container-runtime-endpoint=\"` + old + `\""`,
		"underscores":            `KUBELET_KUBEADM_ARGS="--container_runtime_endpoint=` + old + `"`,
		"no quotes":              "KUBELET_KUBEADM_ARGS=--v=2 --container-runtime-endpoint=" + old + "  \n",
		"pieces in a row":        `KUBELET_KUBEADM_ARGS="--v=2 "'--container-runtime-endpoint=` + old + `'`,
		"a continued line":       "KUBELET_KUBEADM_ARGS=--v=2 \\\n--container-runtime-endpoint=" + old + "\n",
		"a hash within quotes":   "KUBELET_KUBEADM_ARGS=\"--v=2\n# --container-runtime-endpoint=" + old + "\"\n",
		"the same in a remark":   "# KUBELET_KUBEADM_ARGS=--container-runtime-endpoint=" + old + "\nKUBELET_KUBEADM_ARGS=--container-runtime-endpoint=" + old + "\n",
		"Windows' ends of lines": "KUBELET_KUBEADM_ARGS=\"--container-runtime-endpoint=" + old + "\"\r\n",
	} {
		for unitName, dropIn := range map[string]string{
			"": strings.Replace(kubeadmDropIn, "ENV", flags, 1), " by a pattern": strings.Replace(kubeadmDropIn, "ENV", "/var/lib/kubelet/*.env", 1),
			" from a unit with a mark": "\ufeff" + strings.Replace(kubeadmDropIn, "ENV", flags, 1),
		} {
			t.Run(name+unitName, func(t *testing.T) {
				t.Parallel()
				f, err := endpoint.Find(tree(t, map[string]string{
					"usr/lib/systemd/system/kubelet.service": "[Service]\nExecStart=/usr/bin/kubelet\n", "usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf": dropIn,
					file: "kind: KubeletConfiguration\n", flags[1:]: text,
				}))
				if err != nil {
					t.Fatal(err)
				}
				changes, err := f.Set(wanted)
				if err != nil || len(changes) != 1 || f.Shape != endpoint.KubeadmFlags || f.Endpoint != old {
					t.Fatalf("%+v, changes %v (%v)", f, changes, err)
				}
				at := strings.LastIndex(text, old)
				if after := text[:at] + wanted + text[at+len(old):]; changes[0].Path != flags || changes[0].After != after {
					t.Errorf("%s becomes\n%q, want\n%q", changes[0].Path, changes[0].After, after)
				}
			})
		}
	}
}

// TestKubeletFilesAsTheyAre: files that the kubelet accepts, with an empty key, or with unusual
// endings.
func TestKubeletFilesAsTheyAre(t *testing.T) {
	t.Parallel()
	const line = "containerRuntimeEndpoint: " + wanted + "\n"
	for name, tc := range map[string]struct{ text, after string }{
		"an empty key":               {"kind: KubeletConfiguration\ncontainerRuntimeEndpoint:\n", "kind: KubeletConfiguration\n" + line},
		"an empty key in the middle": {"containerRuntimeEndpoint:\nkind: KubeletConfiguration\n", line + "kind: KubeletConfiguration\n"},
		"null":                       {"containerRuntimeEndpoint: null # none\na: b\n", "containerRuntimeEndpoint: " + wanted + " # none\na: b\n"},
		"a tilde":                    {"containerRuntimeEndpoint: ~\n", line},
		"an empty text":              {"containerRuntimeEndpoint: \"\"\na: b\n", "containerRuntimeEndpoint: \"" + wanted + "\"\na: b\n"},
		"an end mark":                {"kind: KubeletConfiguration\n...\n", "kind: KubeletConfiguration\n" + line + "...\n"},
		"an end mark and no newline": {"kind: KubeletConfiguration\n...", "kind: KubeletConfiguration\n" + line + "..."},
		"a start and an end mark":    {"---\nkind: KubeletConfiguration\n... # end\n", "---\nkind: KubeletConfiguration\n" + line + "... # end\n"},
		"a byte order mark":          {"\ufeffcontainerRuntimeEndpoint: " + old + "\n", "\ufeff" + line},
		"a mark and no key":          {"\ufeffkind: KubeletConfiguration\n", "\ufeffkind: KubeletConfiguration\n" + line},
		"a path for an endpoint":     {"containerRuntimeEndpoint: /run/containerd/containerd.sock\n", line},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, err := endpoint.Find(tree(t, map[string]string{unit: withFile, file: tc.text}))
			if err != nil {
				t.Fatal(err)
			}
			changes, err := f.Set(wanted)
			if err != nil || len(changes) != 1 || endpoint.Socket(f.Endpoint) != endpoint.Socket(old) {
				t.Fatalf("found %q, changes %v (%v)", f.Endpoint, changes, err)
			}
			if changes[0].After != tc.after {
				t.Errorf("becomes\n%q, want\n%q", changes[0].After, tc.after)
			}
		})
	}
}

// TestRewrittenFiles: nodeadm, on EKS, rewrites the kubelet's file and its variables at each boot.
// The endpoint is written where it stays.
func TestRewrittenFiles(t *testing.T) {
	t.Parallel()
	const eksUnit = "[Service]\nEnvironmentFile=/etc/eks/kubelet/environment\nExecStart=/usr/bin/kubelet $NODEADM_KUBELET_ARGS\n"
	const config = "etc/kubernetes/kubelet/config.json"
	for name, files := range map[string]map[string]string{
		"in its file": {
			"etc/eks/kubelet/environment": "NODEADM_KUBELET_ARGS=--config=/etc/kubernetes/kubelet/config.json --node-ip=10.0.0.1", config: `{"containerRuntimeEndpoint": "` + old + `"}`,
		},
		"with drop-ins of the user's": {
			"etc/eks/kubelet/environment": "NODEADM_KUBELET_ARGS=--config-dir=/etc/kubernetes/kubelet/config.json.d --config=/etc/kubernetes/kubelet/config.json", config: `{"containerRuntimeEndpoint": "` + old + `"}`,
			"etc/kubernetes/kubelet/config.json.d/40-nodeadm.conf": `{"maxPods": 5}`,
		},
		"on GKE":    {"etc/default/kubelet": "NODEADM_KUBELET_ARGS=--container-runtime-endpoint=" + old, "etc/srv/kubernetes/pki/ca-certificates.crt": ""},
		"as a flag": {"etc/eks/kubelet/environment": "NODEADM_KUBELET_ARGS=--container-runtime-endpoint=" + old + " --v=2"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if files[unit] = eksUnit; name == "on GKE" {
				files[unit] = strings.Replace(eksUnit, "eks/kubelet/environment", "default/kubelet", 1)
			}
			root := tree(t, files)
			f, err := endpoint.Find(root)
			if err != nil {
				t.Fatal(err)
			}
			changes, err := f.Set(wanted)
			if err != nil || len(changes) != 1 || f.Endpoint != old || !f.InUnit || changes[0].Path != "/etc/systemd/system/kubelet.service.d/99-cleave.conf" {
				t.Fatalf("%+v, changes %v (%v)", f, changes, err)
			}
			path := filepath.Join(root, changes[0].Path)
			if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, []byte(changes[0].After), 0o600); err != nil {
				t.Fatal(err)
			}
			if now, err := endpoint.Find(root); err != nil || now.Endpoint != wanted {
				t.Errorf("with the drop-in the kubelet uses %q (%v)", now.Endpoint, err)
			}
		})
	}
}

// FuzzConfiguration: whatever a kubelet's file contains, a proposed change leaves every byte but
// the endpoint.
func FuzzConfiguration(f *testing.F) {
	f.Add("kind: KubeletConfiguration\ncontainerRuntimeEndpoint: " + old + "\n")
	f.Add("{\"containerRuntimeEndpoint\": \"" + old + "\"}")
	f.Add("a: &x 1\r\nb: *x")
	f.Add("{\"kind\": \"KubeletConfiguration\"}")
	f.Add("kind: KubeletConfiguration\n...\n")
	f.Add("containerRuntimeEndpoint: null # unset\n")
	f.Fuzz(func(t *testing.T, text string) {
		found, err := endpoint.Find(tree(t, map[string]string{unit: withFile, file: text}))
		if err != nil {
			return
		}
		changes, err := found.Set(wanted)
		if err != nil || len(changes) == 0 {
			return
		}
		after := changes[0].After
		if now, err := endpoint.Find(tree(t, map[string]string{unit: withFile, file: after})); err != nil || now.Endpoint != wanted {
			t.Errorf("%q became %q, which has the endpoint %q (%v)", text, after, now.Endpoint, err)
		}
		if changes[0].Old == "" {
			// The endpoint is inserted in one place, where it may replace an empty value.
			if lost := strings.TrimLeft(replaced(text, after), " \t"); !slices.Contains([]string{"", "~", "null", "Null", "NULL"}, lost) {
				t.Errorf("%q became %q, without %q", text, after, lost)
			}
			return
		}
		if back := strings.Replace(after, wanted, changes[0].Old, 1); back != text && !strings.Contains(text, wanted) {
			t.Errorf("%q became %q", text, after)
		}
	})
}

// replaced is what is left of before without the beginning and the end that it shares with after.
func replaced(before, after string) string {
	for before != "" && after != "" && before[0] == after[0] {
		before, after = before[1:], after[1:]
	}
	for before != "" && after != "" && before[len(before)-1] == after[len(after)-1] {
		before, after = before[:len(before)-1], after[:len(after)-1]
	}
	return before
}

func TestPodLogsDir(t *testing.T) {
	t.Parallel()
	for want, files := range map[string]map[string]string{
		"":           {unit: withFile, file: "maxPods: 5\n"},
		"/data/pods": {unit: withFile, file: "podLogsDir: /data/pods\n"},
		"/later": {
			unit: "[Service]\nExecStart=/usr/bin/kubelet --config /etc/kubelet.yaml --config-dir=/etc/kubelet.d\n", file: "podLogsDir: /data/pods\n",
			"etc/kubelet.d/1.conf": `{"podLogsDir": "/later"}`, "etc/kubelet.d/2.conf": "maxPods: 5\n",
		},
	} {
		if got := endpoint.PodLogsDir(tree(t, files)); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
