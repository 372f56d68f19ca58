package status

import (
	"context"
	"os/exec"
	"regexp"
	"testing"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/busybox"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/need"
)

// TestMachineWithoutKubernetes: in namespaces that have two disks, busybox and nothing else, `cleave` names the full disk, its
// largest folder, and who writes.
func TestMachineWithoutKubernetes(t *testing.T) {
	t.Parallel()
	need.Root(t)
	need.Loop(t)
	run := need.Lab(t)
	box, err := busybox.Find()
	testnode.Must(t, err)
	const enter = `cd "$4"; mkdir bin proc sys dev srv; touch dev/null dev/zero bin/cleave; cp "$2" bin/busybox; chroot . /bin/busybox --install -s /bin
		mount --bind "$3" bin/cleave; mount --bind "$5" srv; mount -t proc proc proc; mount --bind /dev/null dev/null; mount --bind /dev/zero dev/zero
		exec chroot . /bin/sh -c "$1"`
	const inside = `export PATH=/bin; cleave; mkdir -p /srv/backups /srv/app; fallocate -l 160M /srv/backups/monday.tar; fallocate -l 45M /srv/app/out.log
		printf '#!/bin/sh\nwhile :; do printf %%10000s; usleep 50000; done' >/bin/exporter; chmod +x /bin/exporter
		exec 3>>/srv/app/out.log; exporter >&3 & exec 3>&-
		cleave && cleave top && cleave du /srv/backups || exit
		mkdir -p /var/lib/kubelet /var/lib/containerd; echo With empty folders:; cleave`
	args := []string{"--mount", "--net", "--cgroup", "--pid", "--kill-child", "sh", "-ec", enter, "sh", inside, box, cleave.Path(t)}
	for _, name := range []string{"root", "data"} {
		d, err := disk.Make(t.Context(), run.Dir(), disk.Spec{Name: name, SizeBytes: 256 << 20, MkfsArgs: []string{"-m", "0"}})
		testnode.Must(t, err)
		t.Cleanup(func() { testnode.Must(t, d.Close(context.WithoutCancel(t.Context()))) })
		args = append(args, d.Path())
	}
	out, err := exec.CommandContext(t.Context(), "unshare", args...).CombinedOutput()
	t.Logf("%s", out)
	testnode.Must(t, err)
	for _, want := range []string{
		`\nSHORT  /dev/loop\d+ on /srv: `, `\nWHO +no owner +160\.\dMi: /srv/backups`, `exporter[^\n]* 4\d\.\dMi[^\n]*/srv/app`,
		`\nGROWS [^\n]*exporter[^\n]* a second`, `\nLOOK [^\n]*cleave du /srv/app`, `\n/dev/loop\d+ +/ `, `\nNo disk is short`,
		`(?s)With empty folders:.*\nSHORT  /dev/loop\d+ on /srv: `,
	} {
		if !regexp.MustCompile(want).Match(out) {
			t.Errorf("want %s", want)
		}
	}
	if wrong := regexp.MustCompile(`containerd|cleave prune|cleave doctor|/bin/cleave|Usage:|\n! `).Find(out); wrong != nil {
		t.Errorf("it prints %q", wrong)
	}
}
