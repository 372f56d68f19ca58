package fleet

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

const (
	chart      = checkout + "/deploy"
	repository = "example.invalid/cleave"
)

// TestValues has the API server check the chart with each values file, as a dry run.
func TestValues(t *testing.T) {
	c := startCluster(t, nil)
	create := func(path string, object any, dryRun bool) error {
		body, err := json.Marshal(object)
		check(t, err)
		r := c.Client.Discovery().RESTClient().Post().AbsPath(path).Param("fieldValidation", "Strict").SetHeader("Content-Type", "application/json").Body(body)
		if dryRun {
			r = r.Param("dryRun", "All")
		}
		if answer, err := r.DoRaw(t.Context()); err != nil {
			return fmt.Errorf("%s: %w: %s", path, err, answer)
		}
		return nil
	}
	type object = map[string]any
	for _, kind := range []string{"PodMonitor", "PrometheusRule"} { // without the operator's schemas
		plural := strings.ToLower(kind) + "s"
		check(t, create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", object{"metadata": object{"name": plural + ".monitoring.coreos.com"}, "spec": object{
			"group": "monitoring.coreos.com", "scope": "Namespaced", "names": object{"kind": kind, "plural": plural},
			"versions": []object{{"name": "v1", "served": true, "storage": true, "schema": object{"openAPIV3Schema": object{"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}},
		}}, false))
		await(t, plural+" are served", func() error {
			return c.Client.Discovery().RESTClient().Get().AbsPath("/apis/monitoring.coreos.com/v1", plural).Do(t.Context()).Error()
		})
	}
	files, err := filepath.Glob(chart + "/examples/values*.yaml")
	check(t, err)
	for _, file := range append(files, chart+"/values.yaml") {
		t.Run(filepath.Base(file), func(t *testing.T) {
			rendered := yaml.NewDecoder(bytes.NewBufferString(c.do(t, "helm", "template", "cleave", chart, "-n", "cleave", "-f", file, "--set", "image.repository="+repository)))
			var kinds []string
			for {
				var o object
				if err := rendered.Decode(&o); errors.Is(err, io.EOF) {
					break
				} else {
					check(t, err)
				}
				group, kind := "/apis/"+fmt.Sprint(o["apiVersion"]), fmt.Sprint(o["kind"])
				if o["apiVersion"] == "v1" {
					group = "/api/v1"
				}
				plural := strings.ToLower(kind) + "s"
				if kind == "PriorityClass" {
					plural = "priorityclasses"
				} else if !strings.HasPrefix(kind, "Cluster") {
					group += "/namespaces/cleave"
				}
				check(t, create(group+"/"+plural, o, true))
				kinds = append(kinds, kind)
			}
			t.Log(kinds)
			contains(t, fmt.Sprint(kinds), "ServiceAccount", "RoleBinding", "ConfigMap", "DaemonSet", "Lease", "PriorityClass")
		})
	}
}
