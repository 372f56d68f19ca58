package status

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/wait"
)

// onBareMachine runs a script in namespaces of its own, in a disk whose folder "node" is the root of its `cleave`. The script
// divides its output with lines "===".
func onBareMachine(t *testing.T, script string, flags ...string) []string {
	t.Helper()
	need.Root(t)
	need.Loop(t)
	d, err := disk.Make(t.Context(), need.Lab(t).Dir(), disk.Spec{Name: "host", SizeBytes: 256 << 20, MkfsArgs: []string{"-m", "0"}})
	testnode.Must(t, err)
	t.Cleanup(func() { testnode.Must(t, d.Close(context.WithoutCancel(t.Context()))) })
	const enter = `cd "$1"; mkdir -p node/proc; touch node/cleave; mount --bind node node; mount --bind "$2" node/cleave; mount -t proc proc node/proc
		cleave() { chroot node /cleave "$@"; }
		`
	args := append(flags, "--mount", "--net", "--cgroup", "--pid", "--kill-child", "sh", "-ec", enter+script, "sh", d.Path(), cleave.Path(t))
	cmd := exec.CommandContext(testnode.Context(t, patience), "unshare", args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // as in alone
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	testnode.Must(t, err)
	return strings.Split(string(out), "===\n")
}

// matches checks a text. A pattern that begins with ! must not match.
func matches(t *testing.T, text string, patterns ...string) {
	t.Helper()
	for _, want := range patterns {
		if pattern, not := strings.CutPrefix(want, "!"); regexp.MustCompile(pattern).MatchString(text) == not {
			t.Errorf("want %s in:\n%s", want, text)
		}
	}
}

// TestInotifyIsUsedUp: the limits are those of the test's user namespace. After FIX the kernel has watches again.
func TestInotifyIsUsedUp(t *testing.T) {
	t.Parallel()
	need.Tools(t, "sysctl")
	said := onBareMachine(t, `sysctl -qw user.max_inotify_watches=40 user.max_inotify_instances=3
		watch() { touch $(seq $1); tail -qf $(seq $1) & until [ "$(cat node/proc/$!/fdinfo/* 2>&1 | grep -c ^inotify)" = $1 ]; do sleep 0.1; done; }
		fix() { cleave | tee said; eval "$(sed -n 's/^FIX *\(sysctl -w .\?user\.\)/\1/p' said)"; echo ===; }
		watch 30; cleave; echo ===
		watch 10; cleave doctor || :; echo ===; fix
		watch 5; fix
		watch 5; cleave`, "--map-root-user")
	matches(t, said[0], `\nNo disk is short`, `!KERNEL|FIX`)
	matches(t, said[1], `\nfail +kernel limits +40 of 40 inotify watches`)
	matches(t, said[2], `\nThe inotify watches are used up`, `\nKERNEL 40 of 40 inotify watches are in use by user 0 .*tail.* has 40\n`, `!instances`)
	matches(t, said[3], `\nKERNEL 3 of 3 inotify instances `, `!watches`)
	matches(t, said[4], `\nNo disk is short`, `!KERNEL|FIX`)
}

// TestNodeInAContainer: only a container is sent to its host, and only for what it can't see.
func TestNodeInAContainer(t *testing.T) {
	t.Parallel()
	said := onBareMachine(t, `fallocate -l 210M cache.tar; cleave; echo ===
		touch node/.dockerenv hosts node/hosts; mount --bind hosts node/hosts; cleave; echo ===
		rm cache.tar; sync -f .; fallocate -l 210M node/own.tar; cleave`)
	matches(t, said[0], `\nSHORT `, `!container|administrator`)
	matches(t, said[1], `\nWHO +outside this container +21\d\.\dMi, on its host\n`, `\nFIX .*on its host.*docker system df`, `!HIDDEN|lasting`)
	matches(t, said[2], `\nWHO +no owner .*/own.tar 210`, `\nFIX +cleave du / `, `!container|administrator`)
}

// TestFoldersOfOneName: a copy of a database is not added to the database, and stores are known wherever they are.
func TestFoldersOfOneName(t *testing.T) {
	t.Parallel()
	said := onBareMachine(t, `put() { mkdir -p node/$1; fallocate -l $2M node/$1/data; }
		put var/lib/mysql 70; put backup/var/lib/mysql 50; put ci/store/runc-overlayfs 90; cleave; echo ===
		touch node/ci/store/cache.db; cleave`)
	matches(t, said[0], ` database files +70\.0Mi`, ` backups +50\.0Mi`, `!BuildKit`)
	matches(t, said[1], `\nWHO +BuildKit's cache +90\.0Mi, do not delete: /ci/store 90`, `\nFIX .*buildctl prune`)
}

// TestBackupsKeepTheirSum: copies of well-known data were listed one by one as the data itself, and their folder not at all.
func TestBackupsKeepTheirSum(t *testing.T) {
	t.Parallel()
	const helpers = `put() { mkdir -p node/$1; fallocate -l $2M node/$1/data; }
		copies() { put $1/var/lib/etcd $2; put $1/var/lib/docker $2; put $1/pvc-1_shop_db $2; put $1/etc $2; }
		disk() { mkdir -p node/$1; truncate -s 32M image; mkfs.ext4 -q -m 0 -O ^has_journal image; mount -o loop image node/$1; }
		`
	const torn = `!etcd's data|Docker's data|claim shop|do not delete`
	for _, tc := range []struct {
		name, script string
		want         []string
	}{
		{"named as backups", `copies backup 52; cleave; cleave du /backup`, []string{
			`\nWHO +backups +208\.\dMi, may be the only copy: /backup 208\.\dMi\n`, `\nLOOK +cleave du /backup\s`, `\nFIX .*backups in /backup `, torn,
		}},
		{"a copy of the root on the root disk", `copies srv/keep 52; cleave`, []string{`\nWHO +backups +208\.\dMi, [^:]*: /srv/keep 208`, torn}},
		{"one for each date", `for day in 1 2 3; do put srv/pv/2026-01-0$day/pvc-1_shop_db 70; done; cleave`, []string{
			`\nWHO +backups +210\.\dMi`, `\nLOOK +cleave du /srv/pv\s`, torn,
		}},
		{"generations on another disk", `disk mnt/usb; copies mnt/usb/mon 3; copies mnt/usb/tue 3; cleave`, []string{`\nWHO +backups +24\.\dMi`, torn}},
		{"moved to another disk", `disk mnt/ssd; put mnt/ssd/k8s/var/lib/etcd 15; put mnt/ssd/k8s/pvc-1_shop_db 10; cleave`, []string{
			`\nWHO +etcd's data +15\.0Mi, do not delete`, ` claim shop/db +10\.0Mi`, `!backups`,
		}},
		{"linked from its usual place", `put backup/var/lib/etcd 210; mkdir -p node/var/lib; ln -s /backup/var/lib/etcd node/var/lib; cleave`, []string{
			`\nWHO +etcd's data +210\.0Mi, do not delete`,
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			matches(t, onBareMachine(t, helpers+tc.script)[0], tc.want...)
		})
	}
}

// TestBuilderInAHostPath: its folder keeps its owner when it has ended, but not beside another workload that may write there.
func TestBuilderInAHostPath(t *testing.T) {
	t.Parallel()
	n := start(t, "node")
	store := n.Disks["node"].Path() + "/dind"
	testnode.Must(t, n.Cleave.Stop(t.Context())) // or it names this test as the writer
	for i := range 10 {
		placeFile(t, fmt.Sprintf("%s/overlay2/%064x/diff/lib.so", store, i), 30)
	}
	for _, name := range []string{"containers", "image", "volumes"} {
		placeFile(t, store+"/"+name+"/index", 1)
	}
	testnode.Must(t, n.Cleave.Start(t.Context()))
	await := func(name string, phase corev1.PodPhase) {
		wait.Eventually(testnode.Context(t, patience), t, name+" is "+string(phase), func() error {
			p, err := n.api.Pod(t.Context(), "shop", name)
			if err == nil && p.Status.Phase != phase {
				err = fmt.Errorf("it is %s", p.Status.Phase)
			}
			return err
		})
	}
	mount := func(name, script string, readOnly bool) {
		p := &corev1.Pod{Spec: corev1.PodSpec{
			RestartPolicy: corev1.RestartPolicyNever,
			Volumes:       []corev1.Volume{{Name: "store", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: store}}}},
			Containers: []corev1.Container{{
				Name: "app", Image: node.BusyboxImage, Command: []string{"/bin/sh", "-c", script},
				VolumeMounts: []corev1.VolumeMount{{Name: "store", MountPath: "/store", ReadOnly: readOnly}},
			}},
		}}
		p.Namespace, p.Name = "shop", name
		_, err := n.api.Create(t.Context(), p)
		testnode.Must(t, err)
		await(name, corev1.PodRunning)
	}
	const never = `![0-9a-f]{32}|delete pod|administrator`
	mount("scanner", "exec sleep 1000", true)
	mount("builder", "until [ -e /store/done ]; do sleep 0.2; done", false)
	matches(t, n.bothSay(t, `\nWHO +Docker's data +303\.\dMi, do not delete, in a hostPath of shop/builder: \S+/dind 303`,
		`\nFIX +kubectl exec -it builder -n shop -c app -- docker system prune -a `, `# lasting: give pod shop/builder a claim`), never)
	placeFile(t, store+"/done", 1)
	await("builder", corev1.PodSucceeded)
	matches(t, n.saysAlone(t, "status", `in a hostPath of shop/builder, which has ended`, `\nFIX .*Emptying all of \S+/dind `), never)
	mount("other", "exec sleep 1000", false)
	matches(t, n.saysAlone(t, "status", `\nWHO +Docker's data`), `!hostPath|Emptying`, never)
}
