package inside

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cleave-cri/cleave/lab/guestnode"
)

const (
	// layoutEnv names the layout of a node that is to be rebooted.
	layoutEnv = "CLEAVE_INSIDE_LAYOUT"
	// keptFiles has the node's files from before the install.
	keptFiles = "/var/lib/etc-before.json"
)

// thisLayout is the layout of the node, whose runtime crictl and ctr then use.
func thisLayout(t *testing.T) layout {
	t.Helper()
	inGuest(t)
	l, ok := layouts()[os.Getenv(layoutEnv)]
	if !ok {
		t.Skip("the node has no layout: the host's TestReboot chooses one")
	}
	tellAtEnd(t)
	useSocket(t, l.socket)
	return l
}

// TestAfterReboot follows the package that TestInstallBeforeReboot installed: install again,
// upgrade, uninstall. Its subtests build on each other.
func TestAfterReboot(t *testing.T) {
	l := thisLayout(t)
	text, err := os.ReadFile(keptFiles)
	var before map[string]string
	if err := errors.Join(err, json.Unmarshal(text, &before)); err != nil {
		t.Fatal(err)
	}
	l.usesCleave(t)
	ready, kubelet := property(t, "cleave", "ActiveEnterTimestampMonotonic"), property(t, l.service, "ExecMainStartTimestampMonotonic")
	if number(t, ready) == 0 || number(t, ready) > number(t, kubelet) {
		t.Errorf("cleave was ready %s µs after the boot, but %s started after %s µs", ready, l.service, kubelet)
	}
	first := crictlPod{container: staticPod(t, "first")} // in a new container
	pid := first.pid(t)
	awaitFirstSurvey(t)
	doctorIsSilent(t, noThreshold)

	t.Run("logs are deleted on a first boot", deletesLogs)
	t.Run("install again", func(t *testing.T) {
		installed := etc(t)
		refuses(t, "already installed", l.install...)
		if l.rewrite != "" {
			t.Log(run(t, "sh", "-c", l.rewrite))
			run(t, "systemctl", "restart", l.service)
			l.usesCleave(t)
		}
		if l.reset != "" {
			run(t, "sh", "-c", l.reset)
			run(t, "systemctl", "restart", l.service)
			kubeletUses(t, l.socket)
			t.Log(run(t, "cleave", l.install...))
		}
		l.usesCleave(t)
		if d := differences(installed, etc(t)); len(d) > 0 {
			t.Errorf("these differ from the first install: %q", d)
		}
	})
	t.Run("upgrade", func(t *testing.T) {
		kubelet := property(t, l.service, "MainPID")
		upgrade(t, "3")
		l.usesCleave(t)
		staticPod(t, "second")
		if now := property(t, l.service, "MainPID"); now != kubelet {
			t.Errorf("the process of %s was %s and is %s", l.service, kubelet, now)
		}
		run(t, "systemctl", "restart", l.service) // in k3s the new cleave has to exchange the names
		l.usesCleave(t)
	})
	t.Run("uninstall", func(t *testing.T) {
		t.Log(run(t, "cleave", "uninstall", "--yes"))
		if d := differences(before, etc(t)); len(d) > 0 {
			t.Errorf("after the uninstall these differ from before: %q", d)
		}
		run(t, "dpkg", "-r", "cleave")
		kubeletUses(t, l.socket)
		staticPod(t, "last")
	})
	if now := first.pid(t); now != pid {
		t.Errorf("the first pod's process was %d and is %d", pid, now)
	}
}

// TestInstallBeforeReboot lays a node out and installs cleave's package. The host then reboots it.
func TestInstallBeforeReboot(t *testing.T) {
	l := thisLayout(t)
	run(t, "mkdir", "-p", guestnode.ManifestsDir)
	if l.layOut != nil {
		write(t, plainKubeletConfig, read(t, plainKubeletConfig)+"\n"+guestnode.NoByteThreshold)
		l.layOut(t)
	}
	waitForImages(t, l.socket)
	kubeletUses(t, l.socket)
	const config = "/etc/cleave/config.yaml"
	run(t, "rm", "-f", "/usr/local/bin/cleave", config)
	installPackage(t, "2")
	run(t, "sed", "-i", "/^reclaim:/,/^$/s/enabled: false/enabled: true/", config)
	before, err := json.Marshal(etc(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Log(run(t, "cleave", l.install...))
	l.usesCleave(t)
	staticPod(t, "first")
	doctorIsSilent(t, noThreshold)
	write(t, keptFiles, string(before))
	// As on a new node, this folder is missing until the kubelet creates it.
	write(t, "/etc/tmpfiles.d/first-boot.conf", "R! /var/log/pods\n")
	write(t, earlierBoot, "")
}

// noThreshold is what doctor says of a node with [guestnode.NoByteThreshold].
const noThreshold = "no eviction threshold for nodefs.available"

// doctorIsSilent checks that doctor has no failure, and no warning but those with an expected text.
func doctorIsSilent(t *testing.T, expected ...string) {
	t.Helper()
	for line := range strings.Lines(run(t, "cleave", "doctor")) {
		isExpected := slices.ContainsFunc(expected, func(text string) bool { return strings.Contains(line, text) })
		if strings.HasPrefix(line, "warn ") && !isExpected {
			t.Errorf("doctor warns on a healthy node: %s", line)
		}
	}
}

// awaitFirstSurvey waits until cleave, which may start before containerd, has seen the node. It asks once a second until then.
func awaitFirstSurvey(t *testing.T) {
	t.Helper()
	eventually(t, "cleave has surveyed the node", func() error {
		s, err := statusBy(t.Context(), []string{"cleave"})
		if err == nil && s.Problem != "" {
			return errors.New(s.Problem)
		}
		return err
	})
}

// earlierBoot is a file that shows whether the folder of logs has survived the reboot.
const earlierBoot = "/var/log/pods/.earlier-boot"

// deletesLogs fills the disk, and waits until cleave deletes the older of two rotated logs.
func deletesLogs(t *testing.T) {
	if _, err := os.Stat(earlierBoot); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("the folder of logs is not new: %v", err)
	}
	current := run(t, "sh", "-c", "ls /var/log/pods/*/first/*.log | tail -n 1")
	older, newer := current+".20200101-000000.gz", current+".20200102-000000.gz"
	for path, day := range map[string]string{older: "2020-01-01", newer: "2020-01-02"} {
		run(t, "fallocate", "-l", "4M", path)
		run(t, "touch", "-d", day, path)
	}
	var disk syscall.Statfs_t
	if err := syscall.Statfs("/var/log", &disk); err != nil {
		t.Fatal(err)
	}
	const filler = "/var/filler" // leaves 7 % available
	run(t, "fallocate", "-l", fmt.Sprint((disk.Bavail-disk.Blocks*7/100)*uint64(disk.Frsize)), filler)
	defer run(t, "rm", filler)
	eventually(t, "cleave deletes "+older, func() error {
		if _, err := os.Stat(older); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("it is there:\n%s", run(t, "cleave", "status"))
		}
		return nil
	})
	run(t, "ls", current, newer)
	t.Log(run(t, "cleave", "timeline"))
}
