package cluster_test

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// TestMove moves nodes to a second disk, each case on nodes of its own.
func TestMove(t *testing.T) {
	b := newLifeBed(t)
	used := b.push(t, "used", image.Layer{Name: "used", Bytes: 60 << 20, Files: 100})
	unused := b.push(t, "unused", image.Layer{Name: "below", Bytes: 50 << 20, Files: 2000}, image.Layer{Name: "above", Bytes: 50 << 20})
	each := func(name string, forms []form, run func(*testing.T, form)) {
		t.Run(name, func(t *testing.T) {
			sideBySide(forms, func(_ int, f form) { t.Run(f.name, func(t *testing.T) { run(t, f) }) })
		})
	}
	two := []form{imagesApart, bothApart}

	each("running", []form{{"readme", readmeFlags(t)}, bothApart, {"old-containerd", bothApart.flags}}, func(t *testing.T, f form) {
		var s nodeSpec
		if f.name == "old-containerd" {
			paths, err := bin.Get(t.Context(), t.Output(), "containerd-1.7", "shim-1.7")
			must(t, err)
			s.containerd, s.shim = paths[0], paths[1]
		}
		b.boot(t, "running-"+f.name, f, s).moveUnderPods(used, unused)
	})
	each("doctor", installForms(), func(t *testing.T, f form) { b.boot(t, "doctor-"+f.name, f, nodeSpec{}).staysHealthy(used) })
	each("killed", two, func(t *testing.T, f form) { b.boot(t, "killed-"+f.name, f, nodeSpec{}).killInstalls(used, unused) })
	each("resumed", two, func(t *testing.T, f form) { b.boot(t, "resumed-"+f.name, f, nodeSpec{}).resumeInOneGo(used) })
	each("released", []form{imagesApart, layersApart}, func(t *testing.T, f form) {
		b.boot(t, "released-"+f.name, f, nodeSpec{}).moveReleased(used)
	})
	each("upgraded", append(two, layersApart), func(t *testing.T, f form) { b.boot(t, "upgraded-"+f.name, f, nodeSpec{}).upgradeMoved(used) })
	each("plan", []form{imagesApart}, func(t *testing.T, f form) {
		n := b.boot(t, "plan-"+f.name, f, nodeSpec{})
		must(t, n.Join(t.Context()))
		n.warnsOfFstab()
		n.plansForAPerson()
	})
	each("unwatched", []form{imagesInCRI, layersApart}, func(t *testing.T, f form) {
		b.join(t, "unwatched-"+f.name, f, nodeSpec{}).tellsOfUnwatchedImages()
	})
	each("outcome", []form{imagesApart, {"redirect", "--redirect"}}, func(t *testing.T, f form) {
		n := b.boot(t, "outcome-"+f.name, f, nodeSpec{})
		must(t, n.Join(t.Context()))
		if f == imagesApart {
			n.rollsBackWithoutAPod()
		}
		n.install()
		if f != imagesApart {
			n.passesHangupOn()
		}
		n.uninstallsAfterMigrate()
	})
	each("changed", []form{imagesApart}, func(t *testing.T, f form) { b.boot(t, "changed-"+f.name, f, nodeSpec{}).changesInPlace(used) })
	each("mistyped", two, func(t *testing.T, f form) {
		n := b.boot(t, "mistyped-"+f.name, f, nodeSpec{})
		must(t, n.Join(t.Context()))
		n.install() // which leaves its files
		n.sh("cleave uninstall --yes")
		n.start("old", used, idle)
		n.sh("cleave install --offline --yes " + strings.ReplaceAll(n.flags, secondDisk, "/mnt/mistyped"))
		must(t, n.Reboot(t.Context()))
		n.says("cleave status | head -1", "^STOP .*/mnt/mistyped")
		n.sh("cleave uninstall --yes --purge; test $(ls /mnt/second) = lost+found")
		n.has("new", used)
	})
	each("lost", append(two, layersApart), func(t *testing.T, f form) {
		b.join(t, "lost-"+f.name, f, nodeSpec{}).uninstallWithoutDisk(used, unused)
	})
	each("bypassed", []form{imagesApart}, func(t *testing.T, f form) {
		n := b.join(t, "bypassed-"+f.name, f, nodeSpec{})
		n.sh("cleave bypass")
		n.says("cleave doctor", `warn +mode crio +the pass-through[^\n]*\n?[^\n]*cleave bypass --off`)
		n.says("cleave doctor", `warn +control socket[^\n]*\n?[^\n]*cleave bypass --off`)
		n.says("cleave", `\nUNDONE the pass-through serves in place of cleave`)
		n.sh("systemctl kill -s STOP cleave-snapshotter")
		n.says("cleave status | head -1", "^STOP .*snapshotter does not answer")
		n.sh("systemctl kill -s CONT cleave-snapshotter; cleave bypass --off")
		n.says("cleave doctor", `pass +mode crio`)
		n.sh("if cleave | grep UNDONE; then false; fi")
		n.sh("cleave uninstall --yes --restart-pods --purge; test $(ls /mnt/second) = lost+found")
	})
	each("inherited", append(two, plainMount), func(t *testing.T, f form) {
		first := b.boot(t, "first-"+f.name, f, nodeSpec{})
		first.joinFromUserData()
		first.start("app", used, idle)
		first.sh("systemctl stop kubelet containerd; sync")
		second := b.boot(t, "second-"+f.name, f, nodeSpec{copyOf: first.Path("/disks/a")})
		second.joinFromUserData()
		second.has("app", used)
		t.Log("| a new root disk, and the image disk survives |", f.name, "has its images |")
	})
}

// readmeFlags are those of the README's command for two disks.
func readmeFlags(t *testing.T) string {
	t.Helper()
	readme, err := os.ReadFile("../../README.md")
	must(t, err)
	command := regexp.MustCompile("cleave install (--images [^`#\n]*?) --yes").FindSubmatch(readme)
	if command == nil {
		t.Fatal("the README has no command for two disks")
	}
	return string(command[1])
}

// files lists all files of the images' layers in a pod.
func (n lifeNode) files(name string) string {
	n.t.Helper()
	return n.in(name, `find /layer-* /bin | sort | xargs stat -c "%N %a %u %g %F %Y"; find /layer-* /bin -type f | sort | xargs sha256sum`)
}

// moveUnderPods moves a node whose containerd has discarded the compressed layers, so that nothing can be unpacked again.
func (n lifeNode) moveUnderPods(used, unused string) {
	must(n.t, n.Join(n.t.Context()))
	empty := n.mib("used", "/")
	n.start("old", used, "while date >>/written && date >>/data/written; do sleep 0.2; done")
	n.sh("crictl pull " + unused)
	const running = "crictl ps -q --name '^old$'"
	// On cgroup v1 a sandbox may be outside of its devices cgroup, and containerd 1.7 then ends it at any restart, also without cleave.
	n.sh("systemctl restart containerd; sleep 10")
	files, container := n.files("old"), n.out(running)
	n.sh(`ctr -n k8s.io content ls | awk '$2 ~ /^5[0-9.]*MB$/ {print $1}' | xargs ctr -n k8s.io content rm`)
	before := n.mib("used", "/")

	for setUp, want := range map[string]string{
		"touch " + secondDisk + "/cleave " + secondDisk + "/theirs": "is not empty|not a directory",
		"fallocate -l 1600M /disks/a/lost+found/ballast":            "too little room",
		"umount " + secondDisk:                                      "mount the other disk",
	} {
		out, err := n.Shell(n.t.Context(), setUp+"; cleave install "+n.flags+" --yes 2>&1")
		if err == nil || !regexp.MustCompile(want).MatchString(out) {
			n.t.Errorf("after %s the install says: %s", setUp, out)
		}
		n.sh("rm -f /disks/a/cleave /disks/a/theirs /disks/a/lost+found/ballast; mount -a; test ! -e /etc/cleave; test $(ls /disks/a) = lost+found")
	}

	n.install()
	const stateMiB = 40
	if now := n.mib("used", "/"); now > before-150+stateMiB {
		n.t.Errorf("the root disk has %d MiB used, and had %d with 160 MiB of images that no container needs", now, before)
	}
	n.has("new", used)
	n.has("other", unused)
	if diff := cmp.Diff(files, n.files("new")); diff != "" {
		n.t.Errorf("the files of the image have changed (-before +after):\n%s", diff)
	}
	lines := n.in("old", "wc -l </data/written")
	if n.files("old") != files || n.in("old", "sleep 1; wc -l </data/written") == lines || n.out(running) != container {
		n.t.Error("the pod from before the move has lost its files, or was restarted")
	}
	n.says("cleave doctor >/dev/null && echo passes", "passes")
	n.sh(`if journalctl -u cleave | grep '"problem":"measure '; then exit 1; fi`)
	n.remove("old")
	if !n.within(patience, func() bool { return n.mib("used", "/") < empty+stateMiB+20 }) {
		n.t.Errorf("the root disk has %d MiB used after the last old pod, and had %d without images", n.mib("used", "/"), empty)
	}
}

const (
	// installJournal exists while an install is unfinished.
	installJournal = "/var/lib/cleave/install/journal.json"
	// skipThePlan reads an install's output from descriptor 3, up to where the steps begin.
	skipThePlan = `while read -r line <&3 && [ "$line" != "Running these steps:" ]; do :; done`
	// downloadsAreMoved succeeds if containerd's content store is on the second disk.
	downloadsAreMoved = "test $(stat -c %d /var/lib/containerd/io.containerd.content.v1.content) = $(stat -c %d /disks/a)"
)

// killInstalls kills an install after each of its lines of progress, and the move itself at some moments.
func (n lifeNode) killInstalls(used, unused string) {
	must(n.t, n.Join(n.t.Context()))
	n.start("old", used, appends)
	n.sh("crictl pull " + unused)
	// Each container has a log path. For one without, the kubelet's collection deletes what it can in /, beginning with /bin.
	works := func(when string) {
		n.t.Helper()
		n.await("containerd has all images "+when, func() error {
			_, err := n.Shell(n.t.Context(), "for ref in "+used+" "+unused+`; do crictl inspecti $ref >/dev/null
				echo '{"metadata":{"name":"c"},"image":{"image":"'$ref'"},"command":["true"],"log_path":"c.log"}' >/run/c.json
				echo '{"metadata":{"name":"p","namespace":"n","uid":"'$RANDOM'"},"log_directory":"/var/tmp/'$RANDOM'","linux":{"cgroup_parent":"/system.slice"}}' >/run/p.json
				crictl run --no-pull /run/c.json /run/p.json; done`)
			return err
		})
	}
	const listPrograms = "ls -ld /bin /bin/ /bin/sh /usr/bin/sh /usr/bin/dash; find /usr/bin /usr/sbin /usr/lib | wc -l"
	programs := n.out(listPrograms)
	command, kills := "cleave install "+n.flags+" --yes", 0
	for done := false; !done; kills++ {
		// Each run gets one step further. Every second one also takes the unit's commands with it.
		out := n.out(fmt.Sprintf(`mkfifo /run/steps; %s >/run/steps 2>&1 & pid=$!; exec 3</run/steps; rm /run/steps
			[ %d -gt 0 ] || %s
			read -r line <&3; echo "$line"; read -r line <&3 || true; echo "$line"
			case $line in *containerd*|copy*) sleep 0.$((RANDOM %% 4));; esac
			kill -9 $pid 2>/dev/null || true; wait $pid || true
			for i in 1 2 3 4 5 6 7 8 9 10; do
				move=$(systemctl show -P ControlPID containerd); [ $move = 0 ] || { sleep 0.0$((RANDOM %% 10)); kill -9 $move || true; echo and the move; break; }; sleep 0.02
			done`, command, kills, skipThePlan))
		n.t.Log("killed at:", strings.ReplaceAll(out, "\n", "; "))
		if diff := cmp.Diff(programs, n.out("exec 2>&1; set +e; "+listPrograms)); diff != "" {
			n.t.Errorf("the node's own programs have changed (-before +after):\n%s", diff)
		}
		if strings.Contains(out, "could not check") {
			n.t.Fatal("the install goes on without a look at the kubelet's thresholds")
		}
		if strings.Contains(out, "failed") || kills > 60 {
			n.t.Fatal("the install does not go on")
		}
		works("after a kill at " + out)
		command = "cleave install --yes --resume"
		done = n.out("test -e "+installJournal+" || echo done") != ""
		if isSaid := strings.Contains(n.out("cleave"), "an install or uninstall is unfinished"); isSaid == done {
			n.t.Errorf("the install is complete: %t; the verdict calls it unfinished: %t", done, isSaid)
		}
	}
	if harm := n.harmed("old"); len(harm) > 0 || kills < 10 {
		n.t.Errorf("%d kills, and the running pod is %v", kills, harm)
	}
	must(n.t, n.Reboot(n.t.Context()))
	works("after a boot")
	n.sh(downloadsAreMoved)
}

// resumeInOneGo kills an install before it has written the configuration. One process then has to do all the rest.
func (n lifeNode) resumeInOneGo(ref string) {
	must(n.t, n.Join(n.t.Context()))
	n.start("old", ref, idle)
	// The install prints each step before it takes it. So a full pipe holds it at the first step, with its journal written.
	n.sh(`mkfifo /run/steps; cleave install ` + n.flags + ` --yes >/run/steps 2>&1 & pid=$!; exec 3</run/steps
		` + skipThePlan + `
		printf %2000000s "" >/run/steps & filler=$!
		until test -e ` + installJournal + `; do kill -0 $pid; sleep 0.05; done
		kill -9 $pid $filler; wait $pid $filler || true
		test ! -e /etc/cleave/config.yaml`)
	if out := n.out("cleave install --yes --resume 2>&1"); strings.Contains(out, "could not check") {
		n.t.Errorf("the install goes on without a look at the kubelet's thresholds:\n%s", out)
	}
	n.has("new", ref)
	n.says("cleave status | head -1", "^No disk is short")
	if harm := n.harmed("old"); len(harm) > 0 {
		n.t.Errorf("the running pod is %v", harm)
	}
	n.sh(downloadsAreMoved)
}

// moveReleased begins with a node that release adbd1ce5 has split. That release puts only the layers on the second disk,
// and leaves containerd's other files in its root.
func (n lifeNode) moveReleased(ref string) {
	must(n.t, n.Join(n.t.Context()))
	old, err := bin.Release(n.t.Context(), n.t.Output(), "adbd1ce5")
	must(n.t, err)
	images, containers, mode := secondDisk, "/var/lib/cleave-containers", "crio"
	if n.form == layersApart {
		images, containers, mode = "/var/lib/cleave-images", secondDisk, "cri"
	}
	must(n.t, n.Put(rootfs.Files{
		"/usr/bin/cleave":         {From: old},
		"/etc/cleave/config.yaml": {Content: "version: 1\nsnapshotter:\n  imageRoot: " + images + "\n  containerRoot: " + containers + "\n"},
	}))
	n.sh("mkdir -p " + images + " " + containers + "; /usr/bin/cleave snapshotter init; /usr/bin/cleave install --snapshotter split --yes --mode " + mode)
	n.start("old", ref, appends)
	n.sh("cp /usr/local/bin/cleave /usr/bin/new; mv /usr/bin/new /usr/bin/cleave; systemctl reload cleave; systemctl restart cleave-snapshotter")
	n.says("cleave doctor", `warn +two disks [^\n]*\n?[^\n]*cleave install `+n.flags+` --yes`)

	if n.form == layersApart { // this one loses its disk first
		n.says("cleave doctor", `fail +disks +no pod is evicted`)
		n.swap("empty")
		n.await("the node says why it is not ready", func() error {
			c, err := n.ready()
			if err == nil && !strings.Contains(c.Message, secondDisk) {
				err = fmt.Errorf("it says: %s", c.Message)
			}
			return err
		})
		n.sh(n.remedy(secondDisk, "cleave install"))
		n.awaitReady(true)
		n.in("old", "test -e /written")
	} else {
		n.install()
		if harm := n.harmed("old"); len(harm) > 0 {
			n.t.Errorf("the running pod is %v", harm)
		}
	}
	n.has("new", ref)
	n.says("cleave doctor >/run/doctor && ! grep 'two disks' /run/doctor && echo passes", "passes")
	// Another program's snapshot stops an uninstall. The one that an interrupted poke leaves does not.
	const snapshots = "ctr -n k8s.io snapshots --snapshotter cleave "
	n.sh(snapshots + "prepare cleave-poke-LEFT; " + snapshots + "prepare of-a-build")
	n.sh("! cleave uninstall --yes --restart-pods >/run/refusal 2>&1; grep 'snapshot of-a-build' /run/refusal")
	n.sh(snapshots + "rm of-a-build; " + snapshots + "info cleave-poke-LEFT")
	n.sh("cleave uninstall --yes --restart-pods --purge; test $(ls /mnt/second) = lost+found")
	n.create("last", kubeadm.Busybox, corev1.PullIfNotPresent, idle)
	n.awaitPod("last", "runs", pod.runs)
}

// uninstallWithoutDisk boots a node whose disk does not come. containerd has discarded the compressed layers of one image,
// and of the sandbox image.
func (n lifeNode) uninstallWithoutDisk(used, discarded string) {
	n.start("old", used, idle)
	n.sh("crictl pull " + discarded + `; ctr -n k8s.io content ls | awk '$2 ~ /^5[0-9.]*MB$/ {print $1}' | xargs ctr -n k8s.io content rm`)
	n.sh(`ctr="ctr -n k8s.io"; manifest=$($ctr images ls | awk '$1 == "images.test/sandbox:1" {print $3}')
		$ctr content rm $($ctr content get $manifest | grep -o 'sha256:[0-9a-f]*' | tail -1)`)
	n.swap("dead")
	command := n.remedy("is not mounted", "cleave uninstall")
	const list = "find /disks/a -printf '%p %s %T@\\n' | sort | sha256sum"
	files := n.out(list)
	n.says("cleave uninstall --yes --restart-pods --purge 2>&1", `(?s)is not mounted: /mnt/second is on the filesystem of /\. .*--without-disk.*Nothing was changed`)
	n.says(command, `WARNING: .*pulled again.*stay untouched`)
	n.sh(command + " --yes --purge")
	n.in("old", "true")
	if n.form == layersApart {
		n.has("kept", used)
	}
	n.create("pulled", discarded, corev1.PullIfNotPresent, idle)
	n.awaitPod("pulled", "runs", pod.runs)
	left := n.out("cleave status | grep ^STOP || true; find /etc/systemd /etc/containerd /var/lib/containerd -name '*cleave*'; find /mnt/second /var/lib/cleave-* -mindepth 1 2>/dev/null || true")
	if left != "" || n.out(list) != files {
		n.t.Errorf("the uninstall has changed the lost disk, or has left:\n%s", left)
	}
}

// joinFromUserData does what deploy/examples/cloud-init-kubeadm.yaml does.
func (n lifeNode) joinFromUserData() {
	n.t.Helper()
	if n.form == plainMount {
		must(n.t, n.Join(n.t.Context()))
		return
	}
	n.sh("systemctl start kubelet; cleave install --offline --yes " + n.flags)
	<-time.After(12 * time.Second) // the kubelet has tried to start again
	must(n.t, n.Join(n.t.Context()))
	n.says("journalctl -u cleave-first-boot", `(?s)the layers are on their disks.*The node works with cleave`)
}
