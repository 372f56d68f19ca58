package install

import (
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/install/disks"
)

// bareInstaller has a node without programs or containerd, and with this state of its disks.
func bareInstaller(t *testing.T, state map[string]any) *Installer {
	t.Helper()
	cfg := config.Default()
	cfg.StateDir = t.TempDir()
	cfg.Runtime.Endpoint = config.Endpoint(filepath.Join(cfg.StateDir, "none.sock"))
	t.Setenv("PATH", cfg.StateDir)
	writeJSON(t, filepath.Join(cfg.StateDir, disks.StateFile), state)
	return &Installer{cfg: cfg, node: node{cfg: cfg, out: io.Discard}, out: io.Discard}
}

// writeJSON writes a file of version 1.
func writeJSON(t *testing.T, path string, content map[string]any) {
	t.Helper()
	content["version"] = 1
	text, err := json.Marshal(content)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(path), 0o700)
	}
	if err == nil {
		err = os.WriteFile(path, text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestLayersStayUntilTheImagesAreChecked(t *testing.T) {
	images := t.TempDir()
	i := bareInstaller(t, map[string]any{"leftovers": []any{map[string]any{
		"images": disks.Disk{Folder: images}, "containers": disks.Disk{Folder: t.TempDir(), Lost: true},
		"database": filepath.Join(t.TempDir(), "db"), "store": "abandoned",
	}}})
	layer := filepath.Join(images, "snapshots", "1", "file")
	writeJSON(t, layer, map[string]any{})
	writeJSON(t, filepath.Join(images, "containerd", "cleave-disk.json"), map[string]any{"holds": "images"})

	if err := i.node.moveDisks(t.Context(), disksTidy, "{}"); err == nil {
		t.Error("the step succeeds, so a purge may follow")
	}
	if _, err := os.Stat(layer); err != nil {
		t.Fatal(err)
	}
	if err := i.node.disks().DeleteAbandoned(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(layer); err == nil {
		t.Error("after the check the layer stays")
	}
}

func TestInterruptedUninstallSaysHowToReplaceALostDisk(t *testing.T) {
	for _, lost := range []bool{false, true} {
		// A folder that has to be apart is not mounted while it is beside containerd's root.
		i := bareInstaller(t, map[string]any{"current": disks.Layout{Root: t.TempDir(), Images: disks.Disk{Folder: t.TempDir(), Apart: lost}}})
		writeJSON(t, filepath.Join(i.cfg.StateDir, stateName, "journal.json"), map[string]any{"kind": "cleave uninstall"})
		if _, err := i.UninstallPlan(t.Context()); err == nil || strings.Contains(err.Error(), replaceDisk) != lost {
			t.Errorf("with a lost disk %v: %v", lost, err)
		}
	}
}

func TestTooLittleRoomHasTheGivenRemedy(t *testing.T) {
	i := bareInstaller(t, map[string]any{})
	err := i.checkRoomFor(t.Context(), disks.Move{Size: disks.Size{Bytes: 1 << 60}, To: t.TempDir()}, outageRemedy)
	if err == nil || !strings.Contains(err.Error(), replaceDisk) || strings.Contains(err.Error(), pruneRemedy) {
		t.Errorf("got %v, want a remedy that needs no containerd", err)
	}
}
