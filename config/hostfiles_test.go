package config

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestHostFilePatterns(t *testing.T) {
	t.Parallel()
	for pattern, want := range map[string]string{
		"/var/log/*.gz":                    "",
		"/var/log/*/*.[0-9]":               "",
		"/var/log/journal/*/*@*.journal":   "",
		"/var/crash/*":                     "",
		"/cores/core.*":                    "",
		"/var/lib/kubelet-backups/*.tar":   "",
		"/var/log/syslog.1":                "",
		"log/*.gz":                         "must be an absolute path",
		"~/*.gz":                           "must be an absolute path",
		"/*":                               "name a folder below /",
		"/*/log/*.gz":                      "name a folder below /",
		"/var/lib/kube*/*.gz":              "name a folder below /var/lib",
		"/var/log/*":                       "files of any name",
		"/var/log/*.*":                     "files of any name",
		"/data/*":                          "files of any name",
		"/var/log/app/*/*":                 "files of any name",
		"/var/log/app/":                    "names a folder",
		"/var/log/../lib/kubelet/*.gz":     `write "/var/lib/kubelet/*.gz"`,
		"/var/log/**/*.gz":                 "one level only",
		"/var/log/*.{gz,xz}":               "is no pattern",
		"/var/log/*.[0-9":                  "is no pattern",
		"/var/log/[a/b].gz":                "is no pattern",
		"/var/log/[!a]*.gz":                "is no pattern",
		"/etc/kubernetes/*.bak":            "belongs to the system",
		"/var/log/pods/*/*/*.gz":           "belongs to the kubelet",
		"/disk/kubelet/pods/*/core.*":      "is in /disk/kubelet, which belongs to the kubelet",
		"/var/lib/containerd/tmpmounts/x*": "belongs to the container runtime",
		"/disk/state/*.rec":                "belongs to cleave",
	} {
		text := "version: 1\nstateDir: /disk/state/\nfilesystems: {nodefs: /disk/kubelet}\nreclaim: {enabled: true, hostFiles: [{pattern: '" + pattern + "', minAge: 1h}]}"
		if _, err := Parse("", []byte(text)); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", pattern, err, want)
		}
	}
}

// Each mistake in an entry is reported once, at its place.
func TestHostFileEntries(t *testing.T) {
	t.Parallel()
	for entry, want := range map[string]string{
		"/var/crash/*":                         "f:6:7: reclaim.hostFiles[1]: must be a pattern with a minimum age",
		"{pattern: /var/crash/*}":              "f:6:7: reclaim.hostFiles[1].minAge: must be 1m or more",
		"{pattern: /var/crash/*, minAge: 59s}": "f:6:39: reclaim.hostFiles[1].minAge: must be 1m or more",
		"{pattern: /var/crash/*, minAge: 7d}":  "f:6:39: reclaim.hostFiles[1].minAge: must be a duration",
		"{pattern: /var/crash/*, minage: 1h}":  `f:6:31: reclaim.hostFiles[1].minage: unknown key; did you mean "minAge"?`,
		"{minAge: 1h}":                         "f:6:7: reclaim.hostFiles[1].pattern: is missing",
		"{pattern: /var/log/*.gz, minAge: 2h}": `f:6:17: reclaim.hostFiles[1].pattern: "/var/log/*.gz" is listed twice`,
	} {
		_, err := Parse("f", []byte("version: 1\nreclaim:\n  enabled: true\n  hostFiles:\n    - {pattern: /var/log/*.gz, minAge: 1h}\n    - "+entry))
		if err == nil || !strings.HasPrefix(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: %v, want %q", entry, err, want)
		}
	}
}

func TestHostFolders(t *testing.T) {
	t.Parallel()
	r := Reclaim{HostFiles: []HostFiles{{Pattern: "/var/log/app-?/old/*.gz"}, {Pattern: "/data/cores/core"}, {Pattern: "/var/log/*.gz"}}}
	if diff := cmp.Diff([]string{"/data/cores", "/var/log"}, r.HostFolders()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
