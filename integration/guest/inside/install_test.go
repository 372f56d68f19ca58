package inside

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/lab/guestnode"
)

// plainEnv is set if the node has containerd and a kubelet, and no cleave yet.
const plainEnv = "CLEAVE_INSIDE_PLAIN"

const containerdSocket = "unix:///run/containerd/containerd.sock"

// kubeletUses waits until the kubelet itself reports that it uses a runtime's socket.
func kubeletUses(t *testing.T, socket string) {
	t.Helper()
	eventually(t, "the kubelet uses "+socket, func() error {
		var config struct {
			Kubeletconfig struct{ ContainerRuntimeEndpoint string }
		}
		if err := request(t.Context(), http.MethodGet, guestnode.KubeletURL+"/configz", nil, &config); err != nil {
			return err
		}
		if got := config.Kubeletconfig.ContainerRuntimeEndpoint; strings.Replace(got, "/var/run/", "/run/", 1) != socket {
			return fmt.Errorf("it says %q", got)
		}
		return nil
	})
}

// refuses runs cleave, which has to fail for a reason.
func refuses(t *testing.T, reason string, args ...string) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "cleave", args...).CombinedOutput()
	t.Logf("%s", out)
	if err == nil || !strings.Contains(string(out), reason) {
		t.Fatalf("cleave %v ended with %v, want a refusal with %q", args, err, reason)
	}
}

func importImages(t *testing.T, flags string) {
	t.Helper()
	run(t, "sh", "-ec", `for image in images/*.tar; do ctr -n k8s.io images import `+flags+` "$image"; done`)
}

func manifest(name string) string { return filepath.Join(guestnode.ManifestsDir, name+".yaml") }

// staticPod makes the kubelet run a pod, and returns its container when it is running.
func staticPod(t *testing.T, name string) (container string) {
	t.Helper()
	text := fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  hostNetwork: true
  terminationGracePeriodSeconds: 1
  containers:
  - {name: %s, image: %q, imagePullPolicy: Never, command: [/bin/sleep, "86400"]}
`, name, name, guestnode.BusyboxImage)
	if err := os.WriteFile(manifest(name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the kubelet runs "+name, func() error {
		out, err := exec.CommandContext(t.Context(), "crictl", "ps", "-q", "--no-trunc", "--name", "^"+name+"$").Output()
		if container = strings.TrimSpace(string(out)); err != nil || container == "" || strings.Contains(container, "\n") {
			return fmt.Errorf("its containers are %q: %w", container, err)
		}
		return nil
	})
	return container
}

// TestInstall installs and uninstalls cleave on a node, twice, while a kubelet runs pods. Its
// subtests build on each other.
func TestInstall(t *testing.T) {
	inGuest(t)
	if os.Getenv(plainEnv) != "1" {
		t.Skip("the node has cleave: the host's TestInstall boots one that has none")
	}
	tellAtEnd(t)
	waitForImages(t, containerdSocket)
	kubeletUses(t, containerdSocket)
	first := crictlPod{container: staticPod(t, "first")}
	pid := first.pid(t)
	before := etc(t)
	asBefore := func(t *testing.T) {
		t.Helper()
		if d := differences(before, etc(t)); len(d) > 0 {
			t.Errorf("after the uninstall these differ from before: %q", d)
		}
		kubeletUses(t, containerdSocket)
		for _, unit := range []string{"cleave", "cleave-snapshotter", "cleave-passthrough"} {
			if got := property(t, unit, "LoadState"); got != "not-found" {
				t.Errorf("%s.service is %s", unit, got)
			}
		}
	}
	goesOn := func(t *testing.T) {
		t.Helper()
		if now := first.pid(t); now != pid {
			t.Errorf("the first pod's process was %d and is %d", pid, now)
		}
	}
	t.Run("the plan shows the kubelet's line and changes nothing", func(t *testing.T) {
		plan := run(t, "cleave", "install", "--verbose")
		for _, want := range []string{"-containerRuntimeEndpoint: \"unix:///run/containerd/containerd.sock\"   # the runtime", "+containerRuntimeEndpoint: \"" + cleaveSocket + "\"   # the runtime", "restart kubelet.service"} {
			if !strings.Contains(plan, want) {
				t.Errorf("the plan does not show %q:\n%s", want, plan)
			}
		}
		if d := differences(before, etc(t)); len(d) > 0 {
			t.Errorf("showing the plan changed %q", d)
		}
	})
	if !t.Run("the kubelet uses cleave's socket", func(t *testing.T) {
		t.Log(run(t, "cleave", "install", "--yes"))
		kubeletUses(t, cleaveSocket)
		goesOn(t)
		staticPod(t, "second")
		if again, err := exec.CommandContext(t.Context(), "cleave", "install", "--yes").CombinedOutput(); err == nil {
			t.Errorf("a second install ended well: %s", again)
		}
	}) {
		return
	}
	t.Run("it may delete logs in a folder that is made later", func(t *testing.T) {
		const later = "/var/log/later/pods"
		if err := os.MkdirAll(later, 0o755); err != nil {
			t.Fatal(err)
		}
		run(t, "nsenter", "--mount", "--target", property(t, "cleave", "MainPID"), "rmdir", later)
		if out, err := exec.CommandContext(t.Context(), "nsenter", "--mount", "--target", property(t, "cleave", "MainPID"), "mkdir", "/etc/no").CombinedOutput(); err == nil {
			t.Errorf("it may write to /etc as well, so this shows nothing: %s", out)
		}
		if err := os.Remove(filepath.Dir(later)); err != nil {
			t.Error(err)
		}
	})
	if !t.Run("what a boot wrote over is brought back", func(t *testing.T) {
		const file = "/etc/kubernetes/kubelet.yaml"
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(strings.Replace(string(text), cleaveSocket, containerdSocket, 1)), 0o600); err != nil {
			t.Fatal(err)
		}
		run(t, "systemctl", "restart", "kubelet.service")
		kubeletUses(t, containerdSocket)
		shown := run(t, "cleave", "install", "--verbose")
		if !strings.Contains(shown, "restart kubelet.service") || strings.Contains(shown, "containerd.service") {
			t.Errorf("the plan is\n%s", shown)
		}
		t.Log(run(t, "cleave", "install", "--yes"))
		kubeletUses(t, cleaveSocket)
		goesOn(t)
	}) {
		return
	}
	t.Run("and containerd's again", func(t *testing.T) {
		t.Log(run(t, "cleave", "uninstall", "--yes"))
		asBefore(t)
		goesOn(t)
	})
	if !t.Run("with the split snapshotter", func(t *testing.T) {
		run(t, "cleave", "snapshotter", "init")
		t.Log(run(t, "cleave", "install", "--snapshotter", "split", "--yes"))
		kubeletUses(t, cleaveSocket)
		goesOn(t)
		third := staticPod(t, "third")
		if got := run(t, "ctr", "--namespace", "k8s.io", "snapshots", "--snapshotter", "cleave", "ls"); !strings.Contains(got, third) {
			t.Errorf("the third pod's container %s is not among its snapshots:\n%s", third, got)
		}
		out, err := exec.CommandContext(t.Context(), "cleave", "uninstall", "--purge", "--yes").CombinedOutput()
		if err == nil || !strings.Contains(string(out), "the split snapshotter is in use") || !strings.Contains(string(out), "static pod default/third-") {
			t.Errorf("while a pod uses it the uninstall ended with %v: %s", err, out)
		}
		kubeletUses(t, cleaveSocket)
	}) {
		return
	}
	t.Run("and all of it away", func(t *testing.T) {
		for _, name := range []string{"first", "second", "third"} {
			if err := os.Remove(manifest(name)); err != nil {
				t.Fatal(err)
			}
		}
		eventually(t, "no container is left", func() error {
			if out, err := exec.CommandContext(t.Context(), "crictl", "rmp", "-fa").CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			if left, err := exec.CommandContext(t.Context(), "ctr", "--namespace", "k8s.io", "containers", "ls", "-q").Output(); err != nil || len(left) > 0 {
				return fmt.Errorf("left are %s: %w", left, err)
			}
			return nil
		})
		// As with discard_unpacked_layers: only the split snapshotter has the images' layers.
		run(t, "sh", "-c", "ctr -n k8s.io images rm --sync $(ctr -n k8s.io images ls -q)")
		importImages(t, "--local --snapshotter cleave --discard-unpacked-layers")
		run(t, "sh", "-c", "ctr -n k8s.io leases create --id collect && ctr -n k8s.io leases rm --sync collect")
		refuses(t, guestnode.BusyboxImage+" may not be in any registry", "uninstall", "--purge", "--yes")
		importImages(t, "--local --no-unpack")
		t.Log(run(t, "cleave", "uninstall", "--purge", "--yes"))
		asBefore(t)
		for _, root := range []string{"/mnt/images/cleave", "/mnt/containers/cleave"} {
			if left, err := os.ReadDir(root); err != nil || len(left) > 0 {
				t.Errorf("in %s are %v, %v", root, left, err)
			}
		}
		if out, err := exec.CommandContext(t.Context(), "cleave", "uninstall", "--yes").CombinedOutput(); err == nil {
			t.Errorf("a second uninstall ended well: %s", out)
		}
		staticPod(t, "last")
		if _, err := os.Stat("/etc/containerd/conf.d/99-cleave-snapshotter.toml"); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("containerd's drop-in is still there: %v", err)
		}
	})
	releases, err := filepath.Glob(guestnode.ReleasesDir + "/*")
	if err != nil {
		t.Fatal(err)
	}
	for _, release := range releases {
		t.Run("an install made by release "+filepath.Base(release), func(t *testing.T) {
			installedBy(t, release, asBefore)
		})
	}
}

// installedBy lets a release install itself, and this checkout's program undo that: after a
// complete installation, and after an interrupted one.
func installedBy(t *testing.T, release string, asBefore func(*testing.T)) {
	t.Helper()
	const program, journal = "/usr/local/bin/cleave", "/var/lib/cleave/install/"
	own := filepath.Join(t.TempDir(), "cleave")
	run(t, "cp", program, own)
	use := func(path string) { // like a package manager, because it may be running
		t.Helper()
		run(t, "cp", path, program+".new")
		run(t, "mv", program+".new", program)
	}
	t.Cleanup(func() { use(own) })
	// breakOff interrupts an installation, as a power cut does.
	breakOff := func(t *testing.T) {
		t.Helper()
		use(release)
		cmd := exec.CommandContext(t.Context(), program, "install", "--yes")
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		eventually(t, "a step of the install is done", func() error {
			progress, err := os.ReadFile(journal + "progress")
			if err == nil && !strings.Contains(string(progress), "+") {
				err = fmt.Errorf("its progress is %s", progress)
			}
			return err
		})
		if err := cmd.Process.Kill(); err != nil {
			t.Fatal(err)
		}
		_ = cmd.Wait() //nolint:errcheck // it was killed
		if _, err := os.Stat(journal + "journal.json"); err != nil {
			t.Fatalf("the install was over before it could be interrupted: %v", err)
		}
		use(own)
		if out, err := exec.CommandContext(t.Context(), program, "install", "--yes").CombinedOutput(); err == nil || !strings.Contains(string(out), "--resume") {
			t.Errorf("a new install on top of it ended with %v: %s", err, out)
		}
	}
	t.Run("goes by an uninstall", func(t *testing.T) {
		use(release)
		run(t, program, "install", "--yes")
		kubeletUses(t, cleaveSocket)
		use(own)
		t.Log(run(t, program, "uninstall", "--yes"))
		asBefore(t)
	})
	t.Run("is resumed", func(t *testing.T) {
		breakOff(t)
		t.Log(run(t, program, "install", "--yes", "--resume"))
		kubeletUses(t, cleaveSocket)
		run(t, program, "uninstall", "--yes")
		asBefore(t)
	})
	t.Run("is reverted", func(t *testing.T) {
		breakOff(t)
		t.Log(run(t, program, "install", "--yes", "--revert"))
		asBefore(t)
	})
}
