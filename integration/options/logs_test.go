package options

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/scenario"
	"github.com/cleave-cri/cleave/lab/writer"
)

// The size that doctor names holds, with the kubelet's default interval and with the recommended
// one, and is not far too high.
func TestLogBoundHolds(t *testing.T) {
	for interval, settings := range map[string]map[string]any{"10s": nil, "3s": {"containerLogMonitorInterval": "3s"}} {
		t.Run(interval, func(t *testing.T) {
			o := options(t)
			o.KubeletSettings = settings
			n := start(t, o, "filesystems: {node: {size: 512Mi}}\nkubelet: {containerLogMaxSize: 1536Ki, containerLogMaxFiles: 12}")
			key, value, err := writer.Container{Writes: []scenario.Write{{To: scenario.ToLog, BytesPerSecond: 800_000}}}.Env()
			testnode.Must(t, err)
			n.run("chatty", "exec "+writer.Program, func(p *corev1.PodSpec) {
				p.Volumes = []corev1.Volume{{Name: "program", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: n.Cleave.Binary()}}}}
				p.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "program", MountPath: writer.Program, ReadOnly: true}}
				p.Containers[0].Env = []corev1.EnvVar{{Name: key, Value: value}}
			})
			<-time.After(15 * time.Second)
			said := regexp.MustCompile(`.*one log file can reach (\S+).*`).FindStringSubmatch(n.says("doctor", "checked every "+interval, "bounded by containerLogMonitorInterval"))
			if said == nil {
				t.Fatal("doctor names no size")
			}
			var largest int64
			for range 45 {
				<-time.After(time.Second) // a rotated file stays as it is for an interval
				files, err := filepath.Glob(n.PodsDir() + "/*chatty*/app/*")
				testnode.Must(t, err)
				for _, f := range files {
					if info, err := os.Stat(f); err == nil {
						largest = max(largest, info.Size())
					}
				}
			}
			t.Logf("%s\nthe largest file had %.1fMi", said[0], float64(largest)/(1<<20))
			if bound := resource.MustParse(said[1]); largest > bound.Value() || largest < bound.Value()/3 {
				t.Error("the figure is wrong")
			}
		})
	}
}
