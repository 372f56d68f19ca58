package simulate

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/lab/scenario"
)

func TestSettingsOfOneProfileAreNamed(t *testing.T) {
	t.Parallel()
	if n := reflect.TypeFor[scenario.Cleave]().NumField(); n != 8 {
		t.Errorf("a scenario has %d settings for cleave: ownSettings has to name each", n)
	}
	for setting, want := range map[string]string{
		"":                                   "",
		"options: {Batch: false}":            "",
		"options: {Batch: true}":             "options.Batch: true" + simulatorOnly,
		"options: {Forecast: false}":         "options.Forecast: false" + simulatorOnly,
		"lastResort: {}":                     "changed to none" + simulatorOnly,
		"lastResort: {nodefs.available: 3%}": "changed to nodefs.available",
		"logBudget: 1Gi":                     "logBudget: 1.0Gi" + simulatorOnly,
		"ownerPerHour: 2":                    "ownerPerHour: 2" + simulatorOnly,
		"perHour: 3":                         "perHour: 3" + simulatorOnly,
		"keep: [app]":                        "images.keep: app",
		"roomBeforePull: true":               "images.roomBeforePull: true",
		"leftovers: true":                    "reclaim.leftovers: true",
	} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			file := filepath.Join(t.TempDir(), "s.yaml")
			text := "version: 1\ntitle: t\nlasts: 1m\nfilesystems: {disk: {size: 9Gi}}\nimages: {app: {layers: {a: 1Mi}}}\ncleave: {" + setting + "}\n"
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			for _, o := range []Options{{Compare: true}, {Compare: true, JSON: true}, {Profile: "cleave"}, {Profile: "kubelet"}} {
				var out strings.Builder
				if err := Run(&out, file, o); err != nil {
					t.Fatal(err)
				}
				named := strings.Contains(out.String(), "profile alone") || strings.Contains(out.String(), `"Settings"`)
				if named != (want != "" && o.Profile != "kubelet") || named && !strings.Contains(out.String(), want) {
					t.Errorf("%+v, want %q:\n%s", o, want, &out)
				}
			}
		})
	}
}
