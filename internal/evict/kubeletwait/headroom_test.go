package kubeletwait

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/node"
)

type texts = map[string]string

func mib(n int) string { return fmt.Sprintln(n << 20) }

// The machine has 1000 MiB, of which pods may use 500, and 1000 process IDs.
func TestHeadroom(t *testing.T) {
	t.Parallel()
	const top, pods = "sys/fs/cgroup/", "sys/fs/cgroup/kubepods.slice/"
	stat := func(anon int) string { return "anon " + mib(anon) + "file " + mib(300) + "inactive_file " + mib(200) }
	v1 := func(node, ofPods int) texts {
		files := texts{top + "cgroup.controllers": ""}
		for dir, used := range map[string]int{top + "memory/memory.": node, top + "memory/kubepods/memory.": ofPods} {
			maps.Copy(files, texts{
				dir + "stat": "total_inactive_file " + mib(50), dir + "usage_in_bytes": mib(used + 50), dir + "limit_in_bytes": mib(500),
				dir + "max_usage_in_bytes": "0", dir + "failcnt": "0", dir + "oom_control": "under_oom 0\n",
			})
		}
		return files
	}
	usual := engine.Settings{Hard: texts{"memory.available": "100Mi", "pid.available": "10%"}, EnforcePods: true}
	for _, tc := range []struct {
		name     string
		settings engine.Settings
		files    texts // an empty one is missing
		want     string
	}{
		{"just enough of each", usual, nil, ""},
		{"node", usual, texts{top + "memory.stat": stat(701)}, "near memory.available"},
		{"node in a cgroup namespace", usual, texts{top + "memory.current": mib(1001)}, "near memory.available"},
		{"huge pages", usual, texts{"sys/kernel/mm/hugepages/hugepages-2048kB/nr_hugepages": "10"}, "near memory.available"},
		{"pods", usual, texts{pods + "memory.current": mib(401)}, "near allocatableMemory"},
		{"pods without a limit", usual, texts{pods + "memory.current": mib(600), pods + "memory.max": "max"}, ""},
		{"v1", usual, v1(799, 349), ""},
		{"v1, node", usual, v1(801, 349), "near memory.available"},
		{"v1, pods", usual, v1(799, 351), "near allocatableMemory"},
		{"tasks", usual, texts{"proc/loadavg": "0.1 0.2 0.3 2/801 9\n"}, "near pid.available"},
		{"threads-max", usual, texts{"proc/sys/kernel/threads-max": "900\n"}, "near pid.available"},
		{"soft", engine.Settings{Soft: texts{"memory.available": "110Mi"}, SoftGrace: texts{"memory.available": "1m"}}, nil, "near memory.available"},
		{"minimum reclaim", engine.Settings{Hard: usual.Hard, MinReclaim: texts{"memory.available": "10Mi"}}, nil, "near memory.available"},
		{"node unknown", usual, texts{top + "memory.stat": ""}, "memory.available is unknown"},
		{"pods unknown", usual, texts{pods + "memory.stat": "", pods + "memory.current": "", pods + "memory.max": "", pods + "cgroup.controllers": ""}, "allocatableMemory.available is unknown"},
		{"tasks unknown", usual, texts{"proc/loadavg": "x"}, "pid.available is unknown"},
		{"unknown without a threshold", engine.Settings{Hard: texts{"nodefs.available": "10%"}}, texts{"proc/loadavg": "", "proc/meminfo": ""}, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			root, files := t.TempDir(), texts{
				"proc/meminfo": "MemTotal: 1024000 kB\n", "proc/loadavg": "0.1 0.2 0.3 2/799 9\n",
				"proc/sys/kernel/pid_max": "1000\n", "proc/sys/kernel/threads-max": "5000\n",
				top + "cgroup.controllers": "memory\n", top + "memory.stat": stat(699),
				pods + "cgroup.controllers": "memory\n", pods + "memory.stat": "inactive_file " + mib(50), pods + "memory.current": mib(399), pods + "memory.max": mib(500),
			}
			maps.Copy(files, tc.files)
			thresholds, err := engine.Parse(tc.settings)
			for name, text := range files {
				if path := filepath.Join(root, name); text != "" {
					err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600))
				}
			}
			if err != nil {
				t.Fatal(err)
			}
			if err = headroom(root, &kubelet.Settings{}, thresholds); (err == nil) != (tc.want == "") || !strings.Contains(fmt.Sprint(err), tc.want) {
				t.Errorf("got %v, want %q", err, tc.want)
			}
		})
	}
	if Headroom(node.Kubelet{}) == nil {
		t.Error("there is headroom below unknown thresholds")
	}
}
