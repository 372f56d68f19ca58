package released

import (
	"go/constant"
	"go/types"
	"slices"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/assessment/history/archive"
	"github.com/cleave-cri/cleave/internal/crio"
	"github.com/cleave-cri/cleave/internal/evict/flight"
	"github.com/cleave-cri/cleave/internal/evict/lastlogs"
	"github.com/cleave-cri/cleave/internal/evict/memory"
	"github.com/cleave-cri/cleave/internal/evict/shadow"
	"github.com/cleave-cri/cleave/internal/install/disks"
	"github.com/cleave-cri/cleave/internal/node/hoststate"
	"github.com/cleave-cri/cleave/internal/node/peaks"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/report"
	"github.com/cleave-cri/cleave/reclaim/seen"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/web"
)

// TestReleasedMetrics: queries, alerts and dashboards go on finding their series.
func TestReleasedMetrics(t *testing.T) {
	t.Parallel()
	var table strings.Builder
	if err := web.Document(&table); err != nil {
		t.Fatal(err)
	}
	var lines []string
	for _, row := range strings.Split(strings.TrimSpace(table.String()), "\n")[2:] {
		cells := strings.Split(row, " | ")
		labels := strings.NewReplacer("`", "", "–", "").Replace(cells[2])
		lines = append(lines, strings.Trim(cells[0], "| `")+"{"+labels+"} "+cells[1])
	}
	Check(t, "metrics", "serve the old series beside the new one", lines)
}

// TestReleasedKubernetes: what a cluster's events, conditions and taints are called.
func TestReleasedKubernetes(t *testing.T) {
	t.Parallel()
	const path = "kube/report"
	scope := load(t, []string{path})[path].Scope()
	lines := []string{"taint " + report.TaintKey, "label or annotation " + kube.PauseKey, "annotation " + kube.EvictedKey, "disruption reason " + kube.DisruptionReason}
	for _, name := range scope.Names() {
		c, ok := scope.Lookup(name).(*types.Const)
		if !ok || c.Val().Kind() != constant.String {
			continue
		}
		switch value := constant.StringVal(c.Val()); types.TypeString(c.Type(), func(*types.Package) string { return "" }) {
		case "Reason":
			lines = append(lines, "event "+value)
		case "Filesystem":
			lines = append(lines, "condition "+string(report.Filesystem(value).Condition()))
		}
	}
	Check(t, "kubernetes", "alerts and controllers go by this name: keep it", lines)
}

// TestReleasedFiles: units, and where files are by default. Where the configuration says it,
// released/config.txt has it.
func TestReleasedFiles(t *testing.T) {
	t.Parallel()
	units, err := systemd.Units(systemd.Executable)
	if err != nil {
		t.Fatal(err)
	}
	stateDir := config.Default().StateDir + "/"
	lines := []string{
		config.DefaultPath, gateway.DefaultSocket, systemd.Executable, systemd.PassthroughFile,
		ctdconfig.DefaultMainFile, ctdconfig.DefaultDropIn, ctdconfig.DefaultRedirect,
		stateDir + flight.FileName, stateDir + lastlogs.FileName, stateDir + peaks.FileName, stateDir + seen.FileName,
		stateDir + memory.FileName, stateDir + memory.PauseFile, stateDir + shadow.FileName, stateDir + archive.FileName,
		stateDir + hoststate.FileName, stateDir + crio.VerdictsFile, stateDir + disks.StateFile, stateDir + peaks.DetailFile,
	}
	for _, unit := range units {
		lines = append(lines, "unit "+unit.Name)
	}
	slices.Sort(lines)
	Check(t, "files", "find the old file too, or install the old unit's name as an alias", lines)
}
