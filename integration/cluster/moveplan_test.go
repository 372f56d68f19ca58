package cluster_test

import (
	"fmt"
	"regexp"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// refuses runs a command that has to fail, and to say something.
func (n lifeNode) refuses(command, want string) string {
	n.t.Helper()
	out, err := n.Shell(n.t.Context(), command+" 2>&1")
	if err == nil || !regexp.MustCompile(want).MatchString(out) {
		n.t.Fatalf("%s: %v, want a refusal with %s:\n%s", command, err, want, out)
	}
	return out
}

func (n lifeNode) unharmed(when string, pods ...string) {
	n.t.Helper()
	if harm := n.harmed(pods...); len(harm) > 0 {
		n.t.Errorf("%s: %v", when, harm)
	}
}

// warnsOfFstab mounts the disk in several ways, of which some do not last.
func (n lifeNode) warnsOfFstab() {
	const anew = "umount " + secondDisk + "; : >/etc/fstab; systemctl daemon-reload; "
	line := func(options string) string {
		return "echo '/disks/a " + secondDisk + " none " + options + " 0 0' >/etc/fstab; "
	}
	const unit = `printf '[Mount]\nWhat=/disks/a\nWhere=/mnt/second\nOptions=bind\n[Install]\nWantedBy=local-fs.target\n' >/etc/systemd/system/mnt-second.mount; `
	for _, tc := range []struct {
		name, script string
		warns        bool
	}{
		{"in fstab since the boot", "true", false},
		{"mounted by hand", anew + "mount --bind /disks/a " + secondDisk, true},
		{"added to fstab without a reload", anew + line("bind,nofail") + "mount -a", false},
		{"taken out of fstab without a reload", "systemctl daemon-reload; : >/etc/fstab", true},
		{"a transient unit", anew + "systemd-mount -o bind -t none /disks/a " + secondDisk, true},
		{"noauto", anew + line("bind,noauto") + "systemctl daemon-reload; mount " + secondDisk, true},
		{"a unit that is not enabled", anew + unit + "systemctl daemon-reload; systemctl start mnt-second.mount", true},
		{"a unit that is enabled", "systemctl enable mnt-second.mount", false},
	} {
		if plan := n.out(tc.script + "; cleave install " + n.flags); strings.Contains(plan, "WARNING: the next boot does not mount") != tc.warns {
			n.t.Errorf("%s: the warning should be there: %t\n%s", tc.name, tc.warns, plan)
		}
	}
}

// plansForAPerson checks what the plan says, and that it fits a screen.
func (n lifeNode) plansForAPerson() {
	const root = "/var/lib/containerd"
	for name, mount := range map[string]corev1.VolumeMount{
		"mirror":  {MountPath: root + "/io.containerd.content.v1.content"},
		"monitor": {MountPath: root},
		"follows": {MountPath: root, MountPropagation: new(corev1.MountPropagationHostToContainer)},
	} {
		mount.Name, mount.ReadOnly = "host", true
		must(n.t, create(n.t.Context(), n.b.Client.CoreV1().Pods(n.Name), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{
			NodeName: n.Name, AutomountServiceAccountToken: new(false),
			Volumes:    []corev1.Volume{{Name: "host", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: mount.MountPath}}}},
			Containers: []corev1.Container{{Name: name, Image: kubeadm.Busybox, Command: []string{"sh", "-c", idle}, VolumeMounts: []corev1.VolumeMount{mount}}},
		}}))
		n.awaitPod(name, "runs", pod.runs)
	}
	n.sh("ctr -n moby images pull --hosts-dir /etc/containerd/certs.d " + kubeadm.Busybox + " >/dev/null; ctr -n moby containers create " + kubeadm.Busybox + " db")
	plan := n.out("cleave install " + n.flags)
	n.t.Log("the plan:\n" + plan)
	pods := fmt.Sprintf("%[1]s/mirror, %[1]s/monitor\\.", n.Name)
	if !regexp.MustCompile(`(?s)^WARNING: [^\n]*: `+pods+`\nMoves .*\nRestarts +containerd and the kubelet.*moby/db`).MatchString(plan) || strings.Count(plan, "\n") >= 20 {
		n.t.Error("it does not begin with the pods that miss the move, lacks a part, or is too long")
	}
	n.says("cleave install --verbose "+n.flags, `\+containerRuntimeEndpoint: .*crio.sock`)
	done := n.out("cleave install --yes " + n.flags)
	n.t.Log("the install:\n" + done)
	if !regexp.MustCompile(`\nImages +/mnt/second, .*\nWritable layers +/var/lib/cleave-containers, .*\n.*\n.*mode crio.*$`).MatchString(done) {
		n.t.Error("its last lines do not say what is where")
	}
	n.in("follows", "ls "+root+"/io.containerd.content.v1.content/blobs/sha256 | grep -q .")
}

// rollsBackWithoutAPod breaks the start of pods in a way that no file shows.
func (n lifeNode) rollsBackWithoutAPod() {
	n.sh("mount --bind /bin/false $(command -v runc)")
	n.refuses("cleave install --yes "+n.flags, `(?s)check that a pod starts: .*all files are restored`)
	n.sh(`umount $(command -v runc); test ! -e /etc/cleave; test -z "$(findmnt -rno TARGET | grep ^/var/lib/containerd)"`)
	if n.form == imagesApart {
		n.sh("cleave uninstall --yes --purge")
		n.sh(`cleave install --yes ` + n.flags + ` >/run/out 2>&1 &
			until grep -q 'check that a pod starts' /run/out; do sleep 0.01; done; kill $!; wait $! || true
			cleave uninstall --yes --restart-pods --purge || { cat /run/out; exit 1; }`)
	}
}

// passesHangupOn does what NVIDIA's toolkit does after it has changed containerd's configuration.
func (n lifeNode) passesHangupOn() {
	const hangUp, containerd = "systemctl kill --kill-who=main -s HUP cleave; sleep 8; ", "systemctl show -P MainPID containerd"
	before := n.out(containerd)
	if now := n.out(hangUp + containerd); now != before {
		n.t.Errorf("containerd's configuration is unchanged, and its process is %s instead of %s", now, before)
	}
	if now := n.out("echo '# changed' >>/etc/containerd/config.toml; " + hangUp + containerd); now == before || now == "0" {
		n.t.Errorf("containerd's configuration has changed, and its process is %s", now)
	}
}

// uninstallsAfterMigrate follows containerd's advice first, which copies cleave's settings into its main file.
func (n lifeNode) uninstallsAfterMigrate() {
	const main = "/etc/containerd/config.toml"
	n.start("old", kubeadm.Busybox, appends)
	n.sh("cp " + main + " /run/before; containerd config migrate >/run/new; cp /run/new " + main + "; systemctl restart containerd")
	n.refuses("cleave install --yes", "already installed")
	said := n.refuses("cleave uninstall --yes --restart-pods", `(?s)`+main+`:\d+: .*Nothing was changed`)
	n.t.Log(said)
	for _, line := range regexp.MustCompile(main+`:(\d+)`).FindAllStringSubmatch(said, -1) {
		n.sh("sed -n " + line[1] + "p " + main + " | grep cleave")
	}
	n.unharmed("after the refusal", "old")
	said = n.out("cp /run/before " + main + "; cleave uninstall --yes --restart-pods 2>&1")
	if !regexp.MustCompile(`(?s)check that a pod starts.*The node runs without cleave`).MatchString(said) {
		n.t.Errorf("the uninstall says:\n%s", said)
	}
	n.in("old", "true")
}

// changesInPlace takes a node with a pod from a plain install through a move and two modes, and out again.
func (n lifeNode) changesInPlace(ref string) {
	must(n.t, n.Join(n.t.Context()))
	const files = "find /etc/systemd/system /etc/containerd /var/lib/kubelet/*.yaml ! -type d | sort | xargs sha256sum 2>&1 || true"
	before := n.out(files)
	n.start("old", ref, appends)
	for _, flags := range []string{"", n.flags, "--mode crio", "--mode cri"} {
		n.sh("cleave install --yes " + flags)
		n.refuses("cleave install --yes "+flags, "already installed")
		n.says("cleave doctor >/dev/null && echo passes", "passes")
	}
	n.refuses("cleave install --yes --mode observe", "nothing would delete unused images")
	n.refuses("cleave install --yes --images /disks/larger", "first run `cleave uninstall")
	n.has("new", ref)
	n.unharmed("after the changes", "old")
	n.sh("cleave uninstall --yes --restart-pods --purge")
	if after := n.out(files); after != before {
		n.t.Errorf("the files were\n%s\nand are\n%s", before, after)
	}
}

// upgradeMoved begins with a node that release 0.1.0 has moved, and ends with that release's uninstall.
func (n lifeNode) upgradeMoved(ref string) {
	must(n.t, n.Join(n.t.Context()))
	old, err := bin.Release(n.t.Context(), n.t.Output(), "755502f6")
	must(n.t, err)
	must(n.t, n.Put(rootfs.Files{"/usr/bin/cleave": {From: old}, "/usr/bin/released": {From: old}}))
	n.sh("/usr/bin/cleave install --yes " + n.flags)
	n.start("old", ref, appends)
	// What the package does.
	replace := func(program string) {
		n.sh("cp " + program + " /usr/bin/new; mv /usr/bin/new /usr/bin/cleave; systemctl reload cleave; systemctl try-restart cleave-snapshotter")
	}
	replace("/usr/local/bin/cleave")
	n.says("cleave doctor", "warn +two disks [^\n]*\n?[^\n]*`cleave install --yes`")
	n.t.Log(n.out("cleave install --yes"))
	n.doctorFinds("after the command that it has printed")
	n.doctorFindsAtRest()
	n.sh("! mv /var/lib/containerd /var/lib/containerd.bak")
	if n.form != bothApart {
		n.sh(`root=$(crictl -r unix:///run/containerd/containerd.sock -i unix:///run/containerd/containerd.sock imagefsinfo | grep mountpoint | cut -d'"' -f4)
			crictl exec $(crictl ps -q --name '^old$') touch /mark; find $root -name mark | grep .`)
	}
	if n.form == layersApart {
		n.says("cleave config", `\n +evict: true`)
	}
	n.has("new", ref)
	n.unharmed("after the upgrade", "old")

	replace("/usr/bin/released")
	if n.form != bothApart { // the release's uninstall stops at the snapshot of a poke that a restart has interrupted
		n.says("/usr/bin/cleave snapshotter status -o json", `"pokedAt"`)
	}
	n.sh("systemctl restart containerd")
	n.has("after-return", ref)
	n.sh("/usr/bin/cleave uninstall --yes --restart-pods")
	if left := n.out("find /etc/systemd /etc/containerd -name '*cleave*'"); left != "" {
		n.t.Errorf("the release's uninstall has left:\n%s", left)
	}
	n.has("last", ref)
}

// tellsOfUnwatchedImages takes the disk of images below the threshold of imagefs, which the kubelet does not apply to it.
func (n lifeNode) tellsOfUnwatchedImages() {
	n.start("old", kubeadm.Busybox, appends)
	disk := n.form.imageDisk()
	n.leave(disk, n.mib("size", disk)*12/100)
	falsehood := regexp.MustCompile(`SHORT[^\n]*the kubelet evicts|warn +kubelet restart`)
	for _, first := range []string{"sleep 12", "cleave bypass"} {
		if said := n.out(first + "; cleave status || true; cleave doctor || true"); falsehood.MatchString(said) {
			n.t.Errorf("after `%s`:\n%s", first, said)
		}
	}
	n.sh("systemctl restart kubelet; sleep 20")
	n.unharmed("after the kubelet's restart", "old")
}
