package cluster_test

import (
	"bufio"
	"context"
	"io"
	"os/exec"
	"regexp"
	"strings"

	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

const (
	keepConfig = "version: 1\nimages: {keep: ['images.test/kept:1']}\n"
	// testImages prints the node's images in one line.
	testImages = `ctr -n k8s.io images list -q | sed -n 's|^images.test/\(.*\):1$|\1|p' | tr '\n' ' '`
	// writeAsPod writes to the node through the mounts of the plugin's pod.
	writeAsPod = `touch /proc/$(crictl inspect -o go-template --template '{{.info.pid}}' $(crictl ps -q --latest --name '^cleave$'))/root/srv/probe 2>&1 && rm /srv/probe && echo written`
)

// pull gives the node an unused image, which takes twice so many MiB. The kubelet spares it for two minutes.
func (n pluginNode) pull(name string, mib int64) {
	n.t.Helper()
	ref := "images.test/" + name + ":1"
	made, err := image.Payload(ref, []image.Layer{{Name: name, Bytes: mib << 20}})
	must(n.t, err)
	_, err = n.b.Registry.Push(n.t.Context(), ref, made)
	must(n.t, err)
	n.sh("crictl pull " + ref)
}

// prunes has the plugin prune a node that has DiskPressure, and the unused images kept and old, the latter of 80 MiB.
func (n pluginNode) prunes() {
	n.t.Helper()
	// A configuration that can't be read must not count as one that keeps nothing.
	must(n.t, n.Put(rootfs.Files{"/etc/cleave/config.yaml": {Content: keepConfig + "typo: 1\n"}}))
	n.asks("prune full --yes", `(?s)^exit status 1\n.*node full: .*typo`)
	n.sh("sed -i /typo/d /etc/cleave/config.yaml")
	must(n.t, n.Put(rootfs.Files{"/etc/logrotate.d/app": {Content: "/var/log/app/*.log {\n  daily\n}\n"}}))
	n.sh("cd /var/log; mkdir app; touch app/app.log; fallocate -l 4M app/app.log.1.gz; touch -d '3 days ago' app/*.gz; chown -R 1000 app")
	const plan = `To delete:\n.* 80\.\dMi  1 unused image\n +images.test/old:1\n.* 4\.0Mi  --include host-logs.*`
	n.asks("prune full", `(?s)^exit status 0\n.*It changes nothing\. [^\n]*DiskPressure\.\n`+plan+`Nothing was deleted`)
	n.asks("prune full --yes --dry-run -o json", `(?s)^exit status 0\n.*It changes nothing\..*"dryRun": true.*images.test/old:1`)
	n.onTerminal("prune full", func() {}, "\n", `(?s)^exit status 0\n.*`+plan+`Nothing was deleted`)
	n.onTerminal("prune full", func() {}, "\x03", `(?s)`+plan+`Nothing was deleted`)
	n.answers(testImages, `^busybox kept old sandbox\s*$`)

	n.onTerminal("prune full", func() {
		n.answers(writeAsPod, `^written`)
		n.pull("late", 20)
	}, "y\n", `(?s)^exit status 0\n.*It may write there.*`+plan+`Deleted [^\n]*1 unused image.*has gained (7[6-9]|8[0-3])\.\dMi`)
	n.answers(testImages, `^busybox kept late sandbox\s*$`)

	const fix = `(?m)^(?:FIX| {3}) +kubectl cleave (prune full --yes) +# frees 40\.\dMi`
	if found := regexp.MustCompile(fix).FindStringSubmatch(n.asks("full", fix)); found != nil {
		n.asks(found[1], `(?s)^exit status 0\n.*has gained (3[89]|4[01])\.\dMi`)
	}
	n.answers(testImages+"; ls /var/log/app", `^busybox kept sandbox app.log\napp.log.1.gz`)
	n.asks("prune full -y --include host-logs --older-than 2d", `(?s)^exit status 0\n.*Deleted 1 rotated log of the host\.`)
	n.answers("ls /var/log/app", `^app.log\s*$`)
	n.sh("rm -r /etc/cleave")
}

// prunesBesideCleave installs cleave, which learns of the plugin's prune.
func (n pluginNode) prunesBesideCleave() {
	n.t.Helper()
	must(n.t, n.InstallCleave(n.t.Context(), n.cleave, keepConfig))
	n.pull("kept", 1)
	n.pull("old", 5)
	n.asks("prune full --yes -v", `(?s)^exit status 0\n.*images.test/old:1\n.*\nDeleted [^\n]*unused image`)
	n.answers(testImages, `^busybox kept sandbox\s*$`)
	n.says("cleave timeline", "by `cleave prune`") // the history is written at most once a second
}

// deletesPod follows a FIX that deletes a pod. A soft threshold keeps the disk short meanwhile.
func (n pluginNode) deletesPod() {
	n.t.Helper()
	const available, running = "$(df -m --output=avail / | tail -1)", "crictl ps -q --label io.kubernetes.pod.name=thumbs"
	n.sh(`printf 'evictionSoft: {nodefs.available: 40%%}\nevictionSoftGracePeriod: {nodefs.available: 1h}\n' >>/var/lib/kubelet/config.yaml
		systemctl restart kubelet`)
	n.pod("hog", "fallocate -l 700M /cache; "+idle)
	const fix = `(kubectl delete pod hog -n full) +# frees 700\.\dMi`
	n.says("cleave status", fix)
	found := regexp.MustCompile(fix).FindStringSubmatch(n.asks("full", fix))
	if found == nil {
		return
	}
	n.sh("echo " + available + " >/run/available; " + running + " >/run/running")
	_, err := n.b.ControlPlane.Shell(n.t.Context(), "export KUBECONFIG="+kubeadm.AdminConfig+"; "+found[1])
	must(n.t, err)
	n.says("echo $(("+available+" - $(cat /run/available))) MiB", `^(6[7-9]|7[0-2])\d MiB`)
	n.sh("test -s /run/running && " + running + " | cmp - /run/running")
}

// onTerminal is [pluginNode.asks] on a terminal. At the plugin's question it calls meanwhile, and then types.
func (n pluginNode) onTerminal(args string, meanwhile func(), typed, pattern string) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), patience)
	defer cancel()
	line := n.b.Outside("script", "--quiet", "--return", "--command", "exec "+n.plugin+" "+args, "/dev/null")
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	keyboard, err := cmd.StdinPipe()
	must(n.t, err)
	screen, err := cmd.StdoutPipe()
	must(n.t, err)
	must(n.t, cmd.Start())
	out, characters := "", bufio.NewScanner(screen)
	for characters.Split(bufio.ScanRunes); characters.Scan(); {
		if out += characters.Text(); strings.HasSuffix(out, "[y/N] ") {
			meanwhile()
			_, err := io.WriteString(keyboard, typed)
			must(n.t, err)
		}
	}
	_ = cmd.Wait() //nolint:errcheck // the pattern judges it
	if n.judge("kubectl cleave "+args, cmd.ProcessState.String()+"\n"+strings.ReplaceAll(out, "\r", ""), pattern); !strings.Contains(out, "[y/N]") {
		n.t.Errorf("kubectl cleave %s has not asked", args)
	}
	n.awaitNoDebugPod()
}
