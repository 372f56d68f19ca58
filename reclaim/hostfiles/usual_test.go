package hostfiles

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestOnlyRecognisableFilesAreUsual(t *testing.T) {
	t.Parallel()
	tr := newTree(t, t.TempDir())
	must(t, os.WriteFile(tr.write("etc/logrotate.d/all", 0, 0), []byte(tr.at("var/log/nginx/*.log ")+tr.at("var/log/mysql/*.log ")+tr.at("var/log/remote/* {}")), 0o600))
	tr.dir = tr.at("var")
	want := map[Class][]string{
		Journal:  {"log/journal/1d/system@5e-1.journal"},
		CoreDump: {"crash/app.0.crash", "lib/systemd/coredump/core.app.0.zst"},
		RotatedLog: {
			"log/messages-2026-01-02.gz", "log/messages-20260101", "log/messages-2026010112", "log/messages-20260103-1767398400.zst", "log/messages.2026-01-04",
			"log/nginx/access.log.12.gz", "log/nginx/error-20260101.log", "log/nginx/error.2.log.gz", "log/syslog.1", "log/syslog.10", "log/syslog.3.bz2",
		},
	}
	for _, name := range slices.Concat(want[Journal], want[CoreDump], want[RotatedLog], []string{
		"log/syslog", "log/messages", "log/journal/1d/system.journal", "log/backup.tar.gz", "log/dump-20260101", "log/remote/10.0.0.1", "log/volume/wal.log.2",
		"log/journal/1d.audit/system@5e-1.journal", "log/nginx/error.log", "log/auth.log", "log/auth.1.log", "log/auth-20260101.log.gz", "log/Xorg.0.log", "log/install-20260101.log",
		"log/nginx/orders", "log/nginx/orders.1",
		"log/audit/audit.log.1", "log/k8s-Audit.log.1", "log/mysql/server_audit.log.1", "log/kubernetes/api.log.1", "log/auth.log.2.gz",
	}) {
		tr.write(name, 4096, 0)
	}
	tr.open(tr.write("log/syslog.2", 4096, 0))
	got := map[Class][]string{}
	for class := range want {
		for _, f := range tr.FindUsual(t.Context(), tr.dir, class) {
			got[class] = append(got[class], strings.TrimPrefix(f.Path, tr.dir+"/"))
		}
		slices.Sort(got[class])
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
