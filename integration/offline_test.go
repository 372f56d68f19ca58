package integration

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/need"
)

// TestOfflineInstall writes into the roots of several platforms, and asks systemd what they will
// start. `make test-fleet` boots one.
func TestOfflineInstall(t *testing.T) {
	t.Parallel()
	need.Root(t)
	need.Tools(t, "systemctl")
	cleave := staticCleave.Path(t)
	containerd, err := bin.Path(t.Context(), "containerd")
	if err != nil {
		t.Fatal(err)
	}
	const (
		eks = `printf '[Service]\nEnvironmentFile=/etc/eks/kubelet/environment\nExecStart=/usr/bin/kubelet $NODEADM_KUBELET_ARGS\n' >etc/systemd/system/kubelet.service`
		// Below the root, as on the node: it is asked for its configuration.
		withContainerd = eks + `; mkdir -p usr/bin etc/containerd; cp "$CONTAINERD" usr/bin/; printf 'version = 3\nimports = ["/etc/containerd/conf.d/*.toml"]\n' >etc/containerd/config.toml`
		optionLater    = eks + `; "$CLEAVE" install --offline --yes --root .; printf 'version: 1\nreclaim: {enabled: true, leftovers: true}\n' >etc/cleave/config.yaml`
		enabled        = "for u in cleave cleave.socket cleave-first-boot; do systemctl --root . is-enabled $u; done; usr/local/bin/cleave version; "
	)
	for _, tc := range []struct{ name, prepare, flags, then, refusal string }{
		{name: "EKS", prepare: eks, then: enabled + "grep cleave.sock etc/systemd/system/kubelet.service.d/*; ls etc/systemd/system/kubelet.service.wants/cleave-first-boot.service"},
		{name: "k3s", prepare: `printf '[Service]\nExecStart=/usr/local/bin/k3s agent\n' >etc/systemd/system/k3s-agent.service`, flags: "--redirect",
			then: enabled + "grep in-place-of=/run/k3s/containerd etc/systemd/system/cleave.service.d/*"},
		{name: "redirect", prepare: withContainerd, flags: "--redirect", then: enabled + "grep behind-cleave etc/containerd/conf.d/*"},
		{name: "split", flags: "--snapshotter split", then: enabled + "grep snapshotter.sock etc/containerd/conf.d/*; grep Wants=cleave-snapshotter etc/systemd/system/cleave-first-boot.service",
			prepare: withContainerd + `; mkdir -p etc/cleave var/lib/cleave/snapshotter; touch var/lib/cleave/snapshotter/metadata.db
				printf 'version: 1\nsnapshotter: {imageRoot: /a, containerRoot: /b}\n' >etc/cleave/config.yaml`},
		{name: "an absolute link stays in the root", prepare: eks + "; mkdir -p srv/settings; ln -s /srv/settings etc/cleave", then: "grep 'mode: cri' srv/settings/config.yaml"},
		{name: "observe needs no kubelet", prepare: "true", flags: "--mode observe", then: enabled + "grep 'mode: observe' etc/cleave/config.yaml"},
		{name: "twice", prepare: eks + `; "$CLEAVE" install --offline --yes --root .`, refusal: "already installed"},
		{name: "an option that is set later", prepare: optionLater, then: enabled + "grep ReadWritePaths=-/var/lib/kubelet etc/systemd/system/cleave.service.d/*"},
		{name: "the same with another mode", prepare: optionLater, flags: "--mode crio", then: enabled + "grep crio.sock etc/systemd/system/kubelet.service.d/*; ! grep cleave.sock etc/systemd/system/kubelet.service.d/*"},
		{name: "the same with --redirect", prepare: optionLater, flags: "--redirect", refusal: "already installed"},
		{name: "k3s without --redirect", prepare: `printf '[Service]\nExecStart=/usr/local/bin/k3s server\n' >etc/systemd/system/k3s.service`, refusal: "--redirect"},
		{name: "k3s, observed", prepare: `printf '[Service]\nExecStart=/usr/local/bin/k3s server\n' >etc/systemd/system/k3s.service`, flags: "--mode observe", refusal: "add --redirect"},
		{name: "another configuration file", prepare: eks + "; echo 'version: 1' >c.yaml", flags: "--config /c.yaml", refusal: "leave --config out"},
		{name: "an empty program", prepare: eks + "; mkdir -p usr/bin; touch usr/bin/cleave", refusal: "is not a program"},
		{name: "a folder that all may write to", prepare: eks + "; mkdir -p usr/local/bin; chmod 777 usr/local/bin", refusal: "users other than root"},
		{name: "no kubelet", prepare: "true", refusal: "neither a kubelet.service"},
		{name: "not a root", prepare: "rm -r etc", refusal: "has no folder etc"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			root := t.TempDir()
			sh := func(script string) (string, error) {
				cmd := exec.CommandContext(t.Context(), "sh", "-exc", script)
				cmd.Dir, cmd.Env = root, []string{"PATH=/usr/bin:/bin", "CLEAVE=" + cleave, "CONTAINERD=" + containerd}
				out, err := cmd.CombinedOutput()
				return string(out), err
			}
			out, err := sh("mkdir -p tmp etc/systemd/system; " + tc.prepare + `; "$CLEAVE" install --offline --yes --root "$PWD" ` + tc.flags + "; " + tc.then)
			if (err != nil) != (tc.refusal != "") || !strings.Contains(out, "cleave: ") && err != nil || !strings.Contains(out, tc.refusal) {
				t.Errorf("%v, want the refusal %q:\n%s", err, tc.refusal, out)
			}
		})
	}
}
