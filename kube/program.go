package kube

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
)

// ErrOthersWrite says that root must not run what a file names, because other users may have
// written the file.
var ErrOthersWrite = errors.New("users other than root may write to it")

// ofPods matches folders in which pods write as root: the kubelet's folders of a pod, containerd's
// folders of a container, and the files of a process as it sees them.
var ofPods = regexp.MustCompile(`/pods/[^/]+/(volumes|volume-subpaths|containers|plugins|etc-hosts)(/|$)|/io\.containerd\.|^/proc/`)

// mayRun says why the credential plugin of a kubeconfig must not be run; nil if it may. client-go
// reports a program that can't be found.
func mayRun(kubeconfig, program string) error {
	if err := onlyRootWrites(kubeconfig); err != nil {
		return err
	}
	path, err := exec.LookPath(program)
	if err != nil {
		return nil // nothing is run then
	}
	return onlyRootWrites(path)
}

// onlyRootWrites returns nil for a file that only root, or this process's user, can change or
// replace: no other user owns or may write to any folder or symlink on the path. In a folder such
// as /tmp only a file's owner may replace it (the sticky bit).
func onlyRootWrites(path string) error {
	path, err := filepath.Abs(path)
	if err != nil {
		return err
	}
	const mostLinks = 40 // as the kernel (path_resolution(7))
	at, rest := "/", strings.Split(path, "/")
	for links := 0; ; {
		info, err := os.Lstat(at)
		if err != nil {
			return err
		}
		st, ok := info.Sys().(*syscall.Stat_t)
		isLink := info.Mode()&fs.ModeSymlink != 0
		sticky := info.IsDir() && info.Mode()&fs.ModeSticky != 0
		switch {
		case !ok || st.Uid != 0 && int(st.Uid) != os.Geteuid(), !isLink && !sticky && info.Mode().Perm()&0o022 != 0:
			return fmt.Errorf("%w: %s", ErrOthersWrite, at)
		case ofPods.MatchString(at):
			return fmt.Errorf("%w: pods can write to %s", ErrOthersWrite, at)
		}
		if isLink {
			to, err := os.Readlink(at)
			if err != nil {
				return err
			}
			if links++; links > mostLinks {
				return fmt.Errorf("%s: %w", path, syscall.ELOOP)
			}
			rest = append(strings.Split(to, "/"), rest...)
			if at = filepath.Dir(at); filepath.IsAbs(to) {
				at = "/"
			}
		}
		for len(rest) > 0 && rest[0] == "" {
			rest = rest[1:]
		}
		if len(rest) == 0 {
			return nil
		}
		at, rest = filepath.Join(at, rest[0]), rest[1:]
	}
}
