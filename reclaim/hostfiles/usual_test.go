package hostfiles

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"io/fs"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/lab/need"
)

func TestOnlyRecognisableFilesAreUsual(t *testing.T) {
	t.Parallel()
	tr := newTree(t, t.TempDir())
	must(t, os.WriteFile(tr.write("etc/logrotate.d/all", 0, 0), []byte(tr.at("var/log/nginx/*.log ")+tr.at("var/log/mysql/*.log ")+tr.at("var/log/remote/* {\nextension .log\n}")), 0o600))
	tr.dir = tr.at("var")
	want := map[Class][]string{
		Journal:  {"log/journal/1d/system@5e-1.journal"},
		CoreDump: {"crash/app.0.crash", "lib/systemd/coredump/core.app.0.zst"},
		RotatedLog: {
			"log/messages-2026-01-02.gz", "log/messages-20260101", "log/messages-2026010112", "log/messages-20260103-1767398400.zst", "log/messages.2026-01-04",
			"log/nginx/access.log.12.gz", "log/nginx/error.1.log", "log/nginx/error.2.log.gz", "log/syslog.1", "log/syslog.10", "log/syslog.3.bz2",
		},
	}
	for _, name := range slices.Concat(want[Journal], want[CoreDump], want[RotatedLog], []string{
		"log/syslog", "log/messages", "log/journal/1d/system.journal", "log/backup.tar.gz", "log/dump-20260101", "log/remote/10.0.0.1", "log/volume/wal.log.2",
		"log/journal/1d.audit/system@5e-1.journal", "log/nginx/error.log", "log/auth.log", "log/auth.1.log", "log/auth-20260101.log.gz", "log/Xorg.0.log", "log/install-20260101.log",
		"log/app.log", "log/app-20260101.log", "log/app.2.log", "log/app.log." + time.Now().Format(time.DateOnly), "log/since.log-20260101",
		"log/nginx/orders", "log/nginx/orders.1",
		"log/audit/audit.log.1", "log/k8s-Audit.log.1", "log/mysql/server_audit.log.1", "log/kubernetes/api.log.1", "log/auth.log.2.gz",
	}) {
		tr.write(name, 4096, 0)
	}
	tr.open(tr.write("log/syslog.2", 4096, 0))
	got := map[Class][]string{}
	for class := range want {
		files, err := tr.FindUsual(t.Context(), tr.dir, class)
		must(t, err)
		for _, f := range files {
			got[class] = append(got[class], strings.TrimPrefix(f.Path, tr.dir+"/"))
		}
		slices.Sort(got[class])
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// The real logrotate rotates a log in each of its ways. All that it makes is found, and nothing else. The test is not
// parallel: a process that starts has the files of other tests open.
func TestAllThatLogrotateWritesIsFound(t *testing.T) {
	need.Tools(t, "logrotate")
	tr := newTree(t, t.TempDir())
	var config string
	var others []string
	for i, directives := range []string{
		"", "compress", "compress;delaycompress", "start 0", "start 1000", "nocreate", "copytruncate", "compress;compressext .packed",
		"dateext", "dateext;hourly", "dateext;dateyesterday;compress", "dateext;dateformat .%Y-%m-%d_%H:%M:%S", "dateext;dateformat -%s", "dateext;dateformat -%Yw%V",
		"extension .txt", "extension .txt;dateext;compress", "addextension .old", "addextension .txt",
		"olddir old", "olddir ../old;dateext", "olddir " + tr.at("archive") + ";compress", "olddir = " + tr.at("var/log/old") + ";extension .txt",
	} {
		log := tr.write(fmt.Sprintf("var/log/app%d/deep/out.txt", i), 4096, 0)
		others = append(others, log, tr.write(fmt.Sprintf("var/log/app%d/deep/orders.1", i), 4096, 0), tr.write(fmt.Sprintf("var/log/app%d/deep/orders", i), 4096, 0))
		orders := others[len(others)-1]
		config += fmt.Sprintf("# %s\n%q\n{\n%s\npostrotate\n%s 2>/dev/null || { true; }\nendscript\n}\n", orders, log, strings.ReplaceAll(directives, ";", "\n"), orders)
	}
	config += tr.write("var/log/audit/events", 4096, 0) + " {\nolddir ../old\n}\n"
	main, included := tr.write("etc/logrotate.conf", 0, 0), tr.write("etc/rotations/all", 0, 0)
	others = append(others, main, included, tr.at("var/log/audit/events"), tr.at("var/log/old/events.1"))
	must(t, os.WriteFile(main, []byte("rotate 3\ncreate\ncreateolddir\ninclude "+filepath.Dir(included)+"\n"), 0o600))
	must(t, os.WriteFile(included, []byte(config), 0o600))
	if out, err := exec.CommandContext(t.Context(), "logrotate", "--force", "--state", filepath.Join(t.TempDir(), "state"), main).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	want, got := map[string]bool{}, map[string]bool{}
	must(t, filepath.WalkDir(tr.dir, func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() && !slices.Contains(others, name) {
			want[name] = true
		}
		return err
	}))
	files, err := tr.FindUsual(t.Context(), tr.at("var"), RotatedLog)
	for _, f := range files {
		got[f.Path] = true
	}
	if diff := cmp.Diff(want, got); err != nil || diff != "" || len(want) != strings.Count(config, "endscript") {
		t.Errorf("%v, of %d files (-want +got):\n%s", err, len(want), diff)
	}
}

func TestNoPatternAllowsRecordsThatMustBeKept(t *testing.T) {
	t.Parallel()
	tr := newTree(t, t.TempDir())
	want := []string{"1d/system@5e.journal", "cores/core.auditd.1", "log/kubelet.log.1"}
	for _, name := range append([]string{"1d.audit/system@5e.journal", "audit/events.1", "log/kube-audit.log.1", "log/auth.log.2.gz", "log/wtmp.1"}, want...) {
		tr.write(name, 4096, 1)
	}
	tr.Patterns = []Pattern{{Path: tr.at("*/*"), Folder: tr.dir}, {Path: tr.at("audit/*"), Folder: tr.at("audit")}}
	found := tr.Find(t.Context(), false)
	var got []string
	for _, f := range found.Files {
		got = append(got, strings.TrimPrefix(f.Path, tr.dir+"/"))
	}
	if slices.Sort(got); !slices.Equal(got, want) || len(found.Problems) != 1 || !errors.Is(found.Problems[tr.at("audit/*")], errAudit) {
		t.Errorf("found %q with the problems %v, want %q", got, found.Problems, want)
	}
}

func TestLogsOfKubernetes(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]bool{"kubelet.log.1": false, "kube-proxy.log.1.gz": false, "kubelet-audit.log.1": true, "kube-api.log.1": true, "/kubernetes": true} {
		if mayBeAudit(name) != want {
			t.Errorf("%s may be an audit log: %t", name, !want)
		}
	}
}
