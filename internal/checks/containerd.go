package checks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// storeChecks are those of containerd, or for another runtime one that says what it lacks.
func storeChecks(ctx context.Context, store *snapshot.Store, runtime runtimeapi.RuntimeServiceClient, answers bool) []doctor.Check {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if answers && store.Support(ctx) == snapshot.CRIOnly {
		return []doctor.Check{{Name: "runtime's store", Run: func(context.Context) doctor.Result {
			return doctor.Warned(snapshot.CRIOnly.Lacks(), "use the commands that only look, such as `cleave status` and `cleave du`")
		}}}
	}
	files := doctor.Check{Name: "containerd's files", Run: func(ctx context.Context) doctor.Result { return checkContainerdFiles(ctx, store) }}
	checks := store.Checks()
	for i, check := range checks {
		if check.Name == oneSnapshotterCheck {
			checks[i] = withoutEndedContainers(check, store, runtime)
		}
	}
	return append(checks, store.CheckEmptied(), files)
}

// checkContainerdFiles checks whether containerd could still serve the kubelet after a
// restart: its files may have changed since it started. containerd's own program reads
// them for this check and does nothing else.
func checkContainerdFiles(ctx context.Context, store *snapshot.Store) doctor.Result {
	id, err := store.Identity(ctx)
	if err != nil {
		return doctor.Passed("not checked: %v", err)
	}
	target, err := runningContainerd(fmt.Sprintf("/proc/%d", id.PID))
	if err != nil {
		return doctor.Passed("not checked: %v", err)
	}
	notes, err := ctdconfig.Servable(ctx, target)
	var unread string
	if err == nil {
		unread, err = ctdconfig.Unread(target.MainFile, ctdconfig.DropInBeside(target.MainFile))
	}
	switch {
	case err != nil:
		return doctor.Failed(err.Error(), "correct it before containerd is restarted")
	case unread != "":
		return doctor.Warned(unread, "put it there, and restart containerd")
	case len(notes) > 0:
		return doctor.Warned(strings.Join(notes, "; "), "correct it, and restart containerd")
	}
	return doctor.Passed("containerd would start with %s and serve the kubelet", target.MainFile)
}

// runningContainerd is the program of a process and its main configuration file, if this
// process sees them at the same paths.
func runningContainerd(process string) (t ctdconfig.Target, _ error) {
	own, err := os.Readlink("/proc/self/ns/mnt")
	if err != nil {
		return t, err
	}
	mounts, err := os.Readlink(process + "/ns/mnt")
	if err != nil {
		return t, err
	}
	if mounts != own {
		return t, errors.New("containerd has other mounts")
	}
	program, err := os.Readlink(process + "/exe")
	if err != nil {
		return t, err
	}
	arguments, err := os.ReadFile(process + "/cmdline")
	if err != nil {
		return t, err
	}
	// If the program was upgraded since, a restart would start the new one.
	t.Containerd = strings.TrimSuffix(program, " (deleted)")
	t.MainFile = cmp.Or(ctdconfig.MainFileOf(strings.Split(string(arguments), "\x00")), ctdconfig.DefaultMainFile)
	return t, nil
}
