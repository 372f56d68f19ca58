package status

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/wait"
)

// fixLine is the line of a verdict's FIX that matches a pattern, without the label.
func fixLine(t *testing.T, verdict, pattern string) string {
	t.Helper()
	for line := range strings.Lines(regexp.MustCompile(`(?m)^FIX    .*\n(       .*\n)*`).FindString(verdict)) {
		if line = strings.TrimSpace(line[len("FIX"):]); regexp.MustCompile(pattern).MatchString(line) {
			return line
		}
	}
	t.Fatalf("no line of FIX matches %s:\n%s", pattern, verdict)
	return ""
}

// runsFix runs a line of FIX as it stands, in a shell whose `cleave` leads to the node, and checks its promise for the
// disk of a folder. enter is a command that runs the shell, such as nsenter.
func (n *fullNode) runsFix(t *testing.T, line, folder string, enter ...string) {
	t.Helper()
	if strings.HasPrefix(line, "kubectl") || strings.HasPrefix(line, "journalctl") && len(enter) == 0 {
		t.Fatalf("%s would act outside of the test node", line)
	}
	dir, alone := t.TempDir(), n.alone(t).Args
	need.Program(t, filepath.Join(dir, "cleave"), fmt.Appendf(nil, "#!/bin/sh\nexec %s \"$@\" %s\n", alone[0], strings.Join(alone[1:], " ")))
	n.keepsPromise(t, line, folder, func() {
		args := slices.Concat(enter, []string{"sh", "-ec", line})
		cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
		cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"))
		out, err := cmd.CombinedOutput()
		t.Logf("%s\n%s", line, out)
		testnode.Must(t, err)
	})
}

// keepsPromise checks that df gains what a line of FIX says, within 5 %, and that the pods that it does not name keep
// their running containers and their images.
func (n *fullNode) keepsPromise(t *testing.T, line, folder string, follow func()) {
	t.Helper()
	promise := regexp.MustCompile(`# [a-z]+ ([0-9.]+(?:[KMG]i)?)( inodes)?`).FindStringSubmatch(line)
	if promise == nil {
		t.Fatalf("%s promises nothing", line)
	}
	available := func() int64 {
		out, err := exec.CommandContext(t.Context(), "sh", "-ec", `sync -f "$0"; df -B1 --output=avail,iavail "$0" | tail -1`, folder).Output()
		testnode.Must(t, err)
		figure, err := strconv.ParseInt(strings.Fields(string(out))[min(len(promise[2]), 1)], 10, 64)
		testnode.Must(t, err)
		return figure
	}
	running := func() []*runtimeapi.Container {
		state := &runtimeapi.ContainerStateValue{State: runtimeapi.ContainerState_CONTAINER_RUNNING}
		list, err := n.Client.Runtime.ListContainers(t.Context(), &runtimeapi.ListContainersRequest{Filter: &runtimeapi.ContainerFilter{State: state}})
		testnode.Must(t, err)
		return list.GetContainers()
	}
	want, before, ran := new(resource.MustParse(promise[1])).Value(), available(), running()
	follow()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	wait.Eventually(ctx, t, "the room comes: "+line, func() error {
		if gained := available() - before; gained < want-want/20 {
			return fmt.Errorf("df has gained %d of %d", gained, want)
		}
		return nil
	})
	gained, runs := available()-before, running()
	if t.Logf("promised %d, gained %d", want, gained); gained > want+want/20 {
		t.Errorf("%s has freed more than it said", line)
	}
	for _, c := range ran {
		pod := c.GetLabels()["io.kubernetes.pod.name"]
		if strings.HasPrefix(line, "kubectl delete pod "+pod+" ") {
			continue
		}
		image, err := n.Client.Images.ImageStatus(t.Context(), &runtimeapi.ImageStatusRequest{Image: c.GetImage()})
		if err != nil || image.GetImage() == nil || !slices.ContainsFunc(runs, func(now *runtimeapi.Container) bool { return now.GetId() == c.GetId() }) {
			t.Errorf("%s has cost pod %s its container or its image (%v)", line, pod, err)
		}
	}
}
