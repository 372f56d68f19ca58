package kubelet

import (
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	diff "github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/doctor"
)

const (
	k3sSocket   = "unix:///run/k3s/containerd/containerd.sock"
	k3sDefaults = head + "containerRuntimeEndpoint: " + k3sSocket + `
evictionHard: {imagefs.available: 5%, nodefs.available: 5%}
evictionMinimumReclaim: {imagefs.available: 10%, nodefs.available: 10%}
imageMaximumGCAge: 0s
memorySwap: {}
`
	k3sConfigz = `{"kubeletconfig": {"containerRuntimeEndpoint": "unix:///run/k3s/containerd/containerd.sock", "port": 10250,
		"evictionHard": {"nodefs.available": "7%"}, "evictionPressureTransitionPeriod": "0s", "podLogsDir": "/logs",
		"tlsCertFile": "/var/lib/rancher/k3s/agent/serving-kubelet.crt"}}`
)

// listens gives a process the socket that a kubelet has in its root folder, beside that of another
// process.
func (n fakeNode) listens(pid int, root string) {
	n.t.Helper()
	const line = "0000000000000000: 00000002 00000000 00010000 0001 01 %5d %s/pod-resources/1234\n"
	n.write(fmt.Sprintf("proc/%d/net/unix", pid), "Num RefCount\n"+fmt.Sprintf(line, 70, "/other")+fmt.Sprintf(line, 71, root))
	n.link(fmt.Sprintf("proc/%d/fd/9", pid), "socket:[71]")
	n.write(fmt.Sprintf("root/%d%s/pod-resources/kubelet.sock", pid, root), "")
}

// k3s creates process 42, which was started with these arguments and has hidden them, its unit,
// and what it has written below data.
func (n fakeNode) k3s(args, data string) {
	n.t.Helper()
	const name = "/usr/local/bin/k3s"
	words := strings.Fields(args)
	title := name + " " + words[0]
	n.process(42, title+strings.Repeat("\x00", len(name+" "+args)-len(title)))
	n.write("proc/42/cgroup", "0::/system.slice/k3s.service\n")
	n.write("root/42/etc/systemd/system/k3s.service", "[Service]\nEnvironmentFile=-/etc/default/%N\nExecStart="+name+" \\\n\t'"+strings.Join(words, "' \\\n\t'")+"' \\\n\n")
	agent := "root/42" + data + "/agent/"
	n.write(agent+"etc/kubelet.conf.d/00-k3s-defaults.conf", k3sDefaults+"staticPodPath: "+data+"/agent/pod-manifests\n")
	public, private, err := ed25519.GenerateKey(nil)
	must(n.t, err)
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "system:node:edge-1f"}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	must(n.t, err)
	n.write(agent+"client-kubelet.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
}

// differs compares the wanted ones of the settings that cleave acts on.
func differs(want map[string]string, s Settings) string {
	all := map[string]string{
		"program": string(s.Program), "version": s.Version.Text, "root": s.RootDir.Value, "logs": s.PodLogsDir.Value,
		"endpoint": s.RuntimeEndpoint.Value, "kubeconfig": s.Kubeconfig.Value, "node": s.NodeName.Value, "static": s.StaticPodPath.Value,
		"ports": fmt.Sprint(s.Port.Value, s.ReadOnlyPort.Value), "hard": fmt.Sprint(s.EvictionHard.Values()),
		"reclaim": fmt.Sprint(s.EvictionMinimumReclaim.Values()), "transition": s.EvictionPressureTransition.Value.String(),
		"unknown": strings.Join(s.UnknownFlags, " "),
	}
	got := map[string]string{}
	for key := range want {
		got[key] = all[key]
	}
	return diff.Diff(want, got)
}

func TestK3s(t *testing.T) {
	t.Parallel()
	type m = map[string]string
	const config = k3sConfigFile
	for _, tc := range []struct {
		name, args, data, root string
		files                  m
		want                   m
		err                    string
	}{
		{name: "a server", args: "server", want: m{
			"program": "k3s", "root": "/var/lib/kubelet", "logs": "/var/log/pods", "endpoint": k3sSocket, "node": "edge-1f", "ports": "10250 0",
			"kubeconfig": k3sDataDir + "/agent/kubelet.kubeconfig", "static": k3sDataDir + "/agent/pod-manifests",
			"hard": "map[imagefs.available:5% nodefs.available:5%]", "reclaim": "map[imagefs.available:10% nodefs.available:10%]",
		}},
		{name: "an agent with moved folders", args: "agent -d /data --kubelet-arg root-dir=/k --kubelet-arg=--port=11250", data: "/data", root: "/k",
			want: m{"root": "/k", "kubeconfig": "/data/agent/kubelet.kubeconfig", "ports": "11250 0"}},
		{name: "data-dir in the environment", args: "agent", data: "/data", files: m{"/etc/default/k3s": "K3S_DATA_DIR=/data\n"},
			want: m{"static": "/data/agent/pod-manifests"}},
		{name: "the command line overrides the file", args: "server --data-dir=/data", data: "/data", files: m{config: "data-dir: /old\n"},
			want: m{"static": "/data/agent/pod-manifests"}},
		{name: "the command line extends the list", args: "server --kubelet-arg=eviction-hard=imagefs.available<2Gi",
			files: m{config: "kubelet-arg: ['eviction-hard=nodefs.available<1Gi,memory.available<1Mi']\n"},
			want:  m{"hard": "map[imagefs.available:2Gi memory.available:1Mi nodefs.available:1Gi]"}},
		{name: "a later file replaces the list", args: "server",
			files: m{config: "kubelet-arg: [root-dir=/k]\n", config + ".d/a.YML": "kubelet-arg: port=1\n", config + ".d/b.txt": "["},
			want:  m{"root": "/var/lib/kubelet", "ports": "1 0"}},
		{name: "or extends it", args: "server", root: "/k",
			files: m{config + ".d/a.yaml": "kubelet-arg: root-dir=/k\n", config + ".d/b.yaml": `{"kubelet-arg+": ["port=1"]}`, config + ".d/c.yaml": ""},
			want:  m{"root": "/k", "ports": "1 0"}},
		{name: "another configuration file", args: "server -c /c.yaml", files: m{config: "[", "/c.yaml": "kubelet-arg: [port=1]\n"}, want: m{"ports": "1 0"}},
		{name: "the copy of a kubelet's file counts", args: "server --kubelet-arg=config=/gone.yaml",
			files: m{k3sDataDir + "/agent/etc/kubelet.conf.d/10-cli-config.conf": head + "podLogsDir: /logs\nevictionHard: {nodefs.available: 9%}\n"},
			want:  m{"logs": "/logs", "hard": "map[imagefs.available:5% nodefs.available:9%]"}},
		{name: "the unit was edited", args: "server --kubelet-arg=port=1", files: m{"/etc/systemd/system/k3s.service.d/a.conf": "[Service]\nExecStart=\nExecStart=/usr/local/bin/k3s server\n"},
			err: "not started with the command that k3s.service has now"},
		{name: "another root folder is in use", args: "server", root: "/k", files: m{"/var/lib/kubelet/old": ""}, err: `but it uses "/k"`},
		{name: "the data is elsewhere", args: "server", data: "/data", err: "client-kubelet.crt"},
		{name: "a relative data-dir", args: "server -d data", err: "not an absolute path"},
		{name: "an argument without a value", args: "server --kubelet-arg=fail-swap-on --kubelet-arg=port=1", err: "NAME=VALUE"},
		{name: "a broken file", args: "server", files: m{config: "- a\n"}, err: "config.yaml:1: the file must hold a map"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			n := newFakeNode(t)
			n.k3s(tc.args, cmp.Or(tc.data, k3sDataDir))
			n.listens(42, cmp.Or(tc.root, defaultRootDir))
			for name, text := range tc.files {
				n.write("root/42"+name, text)
			}
			s, err := n.find(Choice{})
			if tc.err != "" {
				if !errors.Is(err, ErrEmbedded) || errors.Is(err, ErrNotRunning) || !strings.Contains(err.Error(), tc.err) {
					t.Errorf("got %v, want %q", err, tc.err)
				}
				return
			}
			must(t, err)
			if d := differs(tc.want, s); d != "" {
				t.Errorf("-want +got:\n%s", d)
			}
		})
	}
}

// TestOldK3s: it passes flags, and drop-ins that are left from a newer version don't count.
func TestOldK3s(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		args string
		want map[string]string
	}{
		{"server", map[string]string{"endpoint": k3sSocket, "hard": "map[imagefs.available:5% nodefs.available:5%]", "static": k3sDataDir + "/agent/pod-manifests", "ports": "10250 0"}},
		{"agent --container-runtime-endpoint /run/c.sock", map[string]string{"endpoint": "unix:///run/c.sock"}},
		{"agent --docker", map[string]string{"endpoint": "unix:///run/k3s/cri-dockerd/cri-dockerd.sock"}},
		{"agent --kubelet-arg=eviction-hard=nodefs.available<1Gi", map[string]string{"hard": "map[nodefs.available:1Gi]"}},
		{"agent --kubelet-arg=eviction-hard+=nodefs.available<1Gi", map[string]string{"hard": "map[imagefs.available:5% nodefs.available:1Gi]"}},
		{"agent --kubelet-arg=eviction-hard-=nodefs.available<1Gi", map[string]string{"hard": "map[imagefs.available:5% nodefs.available:5%]"}},
		{"agent --kubelet-arg=config=/k.yaml", map[string]string{"logs": "/logs", "hard": "map[imagefs.available:5% nodefs.available:5%]"}},
	} {
		t.Run(tc.args, func(t *testing.T) {
			t.Parallel()
			n := newFakeNode(t)
			n.k3s(tc.args, k3sDataDir)
			n.listens(42, defaultRootDir)
			n.write("root/42"+k3sDataDir+"/agent/etc/kubelet.conf.d/00-k3s-defaults.conf", "[")
			n.write("root/42/k.yaml", head+"podLogsDir: /logs\nevictionHard: {nodefs.available: 9%}\n")
			r := Reader{Proc: n.path("proc")}
			argv, err := r.args(42)
			must(t, err)
			tree, err := r.rootOf(42)
			must(t, err)
			defer tree.close() //nolint:errcheck // only read
			s, err := host{Reader: r, pid: 42, argv: argv, tree: tree, version: parseVersion("v1.31.9+k3s1"), roots: []string{defaultRootDir}}.k3s()
			must(t, err)
			if d := differs(tc.want, s); d != "" {
				t.Errorf("-want +got:\n%s", d)
			}
		})
	}
}

// TestK3sIsAsked: without a unit only the kubelet knows its settings.
func TestK3sIsAsked(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, answer string
		refusal      error
		err          string
	}{
		{name: "it answers", answer: k3sConfigz},
		{name: "it refuses", refusal: errors.New("403"), err: "not a service of systemd; ask the kubelet instead: 403"},
		{name: "no JSON", answer: "ok", err: "understand its answer"},
		{name: "no settings", answer: `{"kubeletconfig": {}}`, err: "not a kubelet's configuration"},
		{name: "a certificate of its own", answer: strings.Replace(k3sConfigz, "serving-kubelet", "mine", 1), err: "where k3s keeps its data"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			n := newFakeNode(t)
			n.k3s("server --kubelet-arg=root-dir=/k", k3sDataDir)
			n.listens(42, "/k")
			n.write("proc/42/cgroup", "0::/k3s\n")
			r := Reader{Proc: n.path("proc"), Configz: func(int) ([]byte, error) { return []byte(tc.answer), tc.refusal }}
			s, err := r.Find(t.Context(), Choice{})
			if tc.err != "" {
				if !errors.Is(err, ErrEmbedded) || !strings.Contains(err.Error(), tc.err) || !strings.Contains(err.Error(), "crio.kubeletTokenFile") {
					t.Errorf("got %v, want %q", err, tc.err)
				}
				if got := Found(s, err); got.Level != doctor.Warn {
					t.Errorf("doctor: %+v", got)
				}
				return
			}
			must(t, err)
			want := map[string]string{
				"root": "/k", "logs": "/logs", "hard": "map[nodefs.available:7%]", "transition": "0s", "node": "edge-1f",
				"kubeconfig": k3sDataDir + "/agent/kubelet.kubeconfig", "endpoint": k3sSocket, "ports": "10250 0",
			}
			if d := differs(want, s); d != "" {
				t.Errorf("-want +got:\n%s", d)
			}
		})
	}
}

// TestWhichK3s: of k3s' processes only one with a running kubelet counts, and none in a pod.
func TestWhichK3s(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		make func(n fakeNode)
		pid  int
		err  error
	}{
		{"no agent, and files of an earlier run", func(n fakeNode) { n.write("proc/42/net/unix", "") }, 0, ErrNotRunning},
		{"no agent, beside a kubelet", func(n fakeNode) {
			n.listens(42, defaultRootDir)
			must(n.t, os.Remove(n.path("proc/42/fd/9")))
			n.process(43, "kubelet")
		}, 43, nil},
		{"beside its parent and its tools", func(n fakeNode) {
			n.listens(42, defaultRootDir)
			n.process(41, "/usr/local/bin/k3s init")
			n.process(43, "k3s", "kubectl", "get", "pods")
		}, 42, nil},
		{"in a pod", func(n fakeNode) {
			n.listens(42, defaultRootDir)
			n.write("proc/self/cgroup", "0::/system.slice/cleave.service\n")
			n.write("proc/42/cgroup", "0::/kubepods/x/k3s.service\n")
		}, 0, ErrNotRunning},
		{"not root", func(n fakeNode) {
			n.listens(42, defaultRootDir)
			n.write("proc/42/status", "Uid:\t1000\t1000\t1000\t1000\n")
		}, 0, ErrNotRunning},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			n := newFakeNode(t)
			n.k3s("server", k3sDataDir)
			tc.make(n)
			if s, err := n.find(Choice{}); s.PID != tc.pid || !errors.Is(err, tc.err) {
				t.Errorf("got %d, %v; want %d, %v", s.PID, err, tc.pid, tc.err)
			}
		})
	}
}

// TestK3sChangedSince: k3s writes its drop-ins after its own start, which is no change.
func TestK3sChangedSince(t *testing.T) {
	t.Parallel()
	n := newFakeNode(t)
	n.k3s("server", k3sDataDir)
	n.listens(42, defaultRootDir)
	n.write("root/42"+k3sConfigFile, "")
	must(t, os.Chtimes(n.path("root/42/etc/systemd/system/k3s.service"), time.Time{}, time.Unix(1, 0)))
	s, err := n.find(Choice{})
	must(t, err)
	if d := diff.Diff([]string{k3sConfigFile}, s.ChangedSince()); d != "" {
		t.Errorf("-want +got:\n%s", d)
	}
	if _, err := (Reader{}).AskVersion(t.Context(), s); !errors.Is(err, ErrNotAsked) {
		t.Errorf("k3s is run for its version: %v", err)
	}
}

func TestKubelite(t *testing.T) {
	t.Parallel()
	const (
		data, common = "/var/snap/microk8s/77", "/var/snap/microk8s/common"
		usual        = "# the node's own\n--root-dir ${SNAP_COMMON}/k\n\n  --kubeconfig=$SNAP_DATA/kubelet.config\n--containerd=${SNAP_COMMON}/c.sock\n" +
			"--container-runtime-endpoint=${SNAP_COMMON}/c.sock\n--eviction-hard=\"nodefs.available<1Gi,imagefs.available<2Gi\"\n--read-only-port='0'"
	)
	for _, tc := range []struct {
		name, arg, file, text, err string
	}{
		{"the file of its flag", "--kubelet-args-file=" + data + "/args/kubelet", data + "/args/kubelet", usual, ""},
		{"the usual file", "--start-control-plane=false", kubeliteFile, usual, ""},
		{"no file", "--kubelet-args-file=/gone", kubeliteFile, usual, "no such file"},
		{"the root folder was changed since", "--start-control-plane=true", kubeliteFile, usual + "\n--root-dir=/new", "snap restart"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			n := newFakeNode(t)
			n.process(42, "/snap/microk8s/77/kubelite", tc.arg)
			n.listens(42, common+"/k")
			n.write("proc/42/environ", "SNAP_DATA="+data+"\x00SNAP_COMMON="+common+"\x00SNAP_VERSION=v1.34.1\x00")
			n.write("root/42"+tc.file, tc.text)
			s, err := n.find(Choice{})
			if tc.err != "" {
				if !errors.Is(err, ErrEmbedded) || !strings.Contains(err.Error(), tc.err) {
					t.Errorf("got %v, want %q", err, tc.err)
				}
				return
			}
			must(t, err)
			want := map[string]string{
				"program": "kubelite", "version": "v1.34.1", "root": common + "/k", "kubeconfig": data + "/kubelet.config", "endpoint": common + "/c.sock",
				"hard": "map[imagefs.available:2Gi nodefs.available:1Gi]", "ports": "10250 0", "unknown": "",
			}
			if d := differs(want, s); d != "" {
				t.Errorf("-want +got:\n%s", d)
			}
		})
	}
}

// TestChildKubelets: rke2 and k0s start a kubelet as their child. With --redirect its endpoint is
// another name of cleave's socket.
func TestChildKubelets(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, parent, args, file, text string
		want                           map[string]string
	}{
		{
			"rke2", "/usr/local/bin/rke2 agent",
			"kubelet --volume-plugin-dir=/v --sync-frequency=30s --cloud-provider=external --config-dir=/d --containerd=/run/k3s/containerd/containerd.sock " +
				"--hostname-override=n1 --kubeconfig=/kubelet.kubeconfig --node-labels= --read-only-port=0",
			"/d/00-rke2-defaults.conf", k3sDefaults,
			map[string]string{"program": "", "root": "/var/lib/kubelet", "node": "n1", "hard": "map[imagefs.available:5% nodefs.available:5%]", "unknown": ""},
		},
		{
			"rke2 with flags only", "/usr/local/bin/rke2 server",
			"kubelet --alsologtostderr=false --container-runtime-endpoint=" + k3sSocket + " --eviction-hard=nodefs.available<5% --pod-infra-container-image=p",
			"/none", "", map[string]string{"hard": "map[nodefs.available:5%]", "unknown": "--alsologtostderr"},
		},
		{
			"k0s", "/usr/local/bin/k0s",
			"/var/lib/k0s/bin/kubelet --root-dir=/var/lib/k0s/kubelet --config=/run/k0s/kubelet/config.yaml --v=1 --containerd=/run/k0s/containerd.sock --hostname-override=n1",
			"/run/k0s/kubelet/config.yaml", head + "containerRuntimeEndpoint: unix:///run/k0s/containerd.sock\nevictionPressureTransitionPeriod: 0s\nlogging: {flushFrequency: 0}\n",
			map[string]string{"root": "/var/lib/k0s/kubelet", "hard": fmt.Sprint(defaultHard()), "transition": "5m0s", "unknown": ""},
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			n := newFakeNode(t)
			n.process(41, tc.parent)
			n.process(42, strings.Fields(tc.args)...)
			n.write("root/42"+tc.file, tc.text)
			s, err := n.find(Choice{})
			must(t, err)
			if d := differs(tc.want, s); d != "" {
				t.Errorf("-want +got:\n%s", d)
			}
			place := "root/42" + SocketPath(s.RuntimeEndpoint.Value)
			n.write(place, "")
			must(t, os.Link(n.path(place), n.path("cleave.sock")))
			_, err = n.find(Choice{Endpoints: []string{n.path("cleave.sock")}, Behind: n.path("behind-cleave.sock")})
			must(t, err)
		})
	}
}
