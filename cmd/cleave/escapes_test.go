package main

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/doctor"
)

// odd is a hostile pod name: it clears the screen, with both forms of the escape sequence, and
// reverses the rest of the line.
const odd = "a\x1b[2J\u009b2J\u202eb"

func harmless(t *testing.T, what, text string) {
	t.Helper()
	if strings.ContainsAny(text, "\x1b\u009b\u202e") {
		t.Errorf("%s changes the terminal: %q", what, text)
	}
}

// TestNoCommandChangesTheTerminal: no command's output may control the terminal, wherever the text
// comes from. Only commands that draw, and an archive, are left out.
func TestNoCommandChangesTheTerminal(t *testing.T) {
	t.Parallel()
	var commands [][]string
	everyCommand(root(), []string{"cleave"}, func(c *cobra.Command, names []string) {
		if c.Runnable() {
			commands = append(commands, strings.Fields(names[0])[1:])
		}
	})
	if len(commands) < 30 {
		t.Fatalf("only %d commands: %q", len(commands), commands)
	}
	var asTheyAre []string
	for _, path := range commands {
		top := root()
		cmd, _, err := top.Find(path)
		if err != nil {
			t.Fatal(err)
		}
		if cmd.Annotations[asItIs] != "" {
			asTheyAre = append(asTheyAre, strings.Join(path, " "))
			continue
		}
		var out strings.Builder
		cmd.Args = nil
		cmd.RunE = func(cmd *cobra.Command, _ []string) error {
			_, err := io.WriteString(cmd.OutOrStdout(), odd+"\n")
			return err
		}
		top.SetOut(&out)
		top.SetArgs(path)
		if err := top.ExecuteContext(t.Context()); err != nil {
			t.Errorf("%q: %v", path, err)
		}
		if out.String() != `a\x1b[2J\u009b2J\u202eb`+"\n" {
			t.Errorf("%q writes %q", path, out.String())
		}
	}
	slices.Sort(asTheyAre)
	if diff := cmp.Diff([]string{"dump", "lab shell", "top"}, asTheyAre); diff != "" {
		t.Errorf("commands whose output is as it is (-want +got):\n%s", diff)
	}
}

// fill sets each text of a value to odd.
func fill(v reflect.Value, depth int) {
	if depth == 0 || !v.CanSet() {
		return
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString(odd)
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int32, reflect.Int64:
		v.SetInt(3)
	case reflect.Uint, reflect.Uint32, reflect.Uint64:
		v.SetUint(3)
	case reflect.Float64:
		v.SetFloat(3)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), depth-1)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), depth-1)
	case reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key, depth-1)
		fill(value, depth-1)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[time.Time]() {
			v.Set(reflect.ValueOf(time.Unix(1, 0)))
			return
		}
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() {
				fill(v.Field(i), depth-1)
			}
		}
	}
}

// doctored is the output of doctor.
type doctored []doctor.Result

func (d doctored) WriteText(w io.Writer, _ time.Time) error { return doctor.Write(w, d) }

// TestNoFieldChangesTheTerminal: each text of each answer, in all formats; programs still read the
// original value.
func TestNoFieldChangesTheTerminal(t *testing.T) {
	t.Parallel()
	for name, answer := range answers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := reflect.New(reflect.TypeOf(answer)).Elem()
			fill(v, 12)
			value := v.Interface()
			if results, ok := value.([]doctor.Result); ok {
				value = doctored(results)
			}
			shown, ok := value.(page)
			for _, form := range []string{"text", "json", "yaml"} {
				if !ok && form == "text" {
					continue // tested by TestNoCommandChangesTheTerminal
				}
				cmd := root()
				cmd.AddCommand(showCommand("odd", "", func(context.Context, config.Config) (page, error) { return shown, nil }))
				if !ok {
					cmd = root()
					o := output(form)
					cmd.AddCommand(&cobra.Command{Use: "odd", RunE: func(cmd *cobra.Command, _ []string) error { return o.write(cmd, value, nil) }})
				}
				args := []string{"odd"}
				if ok {
					args = append(args, "-o", form)
				}
				var out strings.Builder
				cmd.SetOut(&out)
				cmd.SetArgs(args)
				if err := cmd.ExecuteContext(t.Context()); err != nil {
					t.Fatal(err)
				}
				harmless(t, name+" as "+form, out.String())
				if form == "text" {
					continue
				}
				var want, got any
				data, err := json.Marshal(value)
				if err == nil {
					err = json.Unmarshal(data, &want)
				}
				if err != nil {
					t.Fatal(err)
				}
				if err := yaml.Unmarshal([]byte(out.String()), &got); err != nil { // JSON is YAML
					t.Fatalf("%s: %v\n%s", form, err, out.String())
				}
				if !strings.Contains(flat(t, got), odd) {
					t.Errorf("%s: the words are lost:\n%s", form, out.String())
				}
			}
		})
	}
}

// flat returns all texts in a value.
func flat(t *testing.T, value any) string {
	t.Helper()
	switch v := value.(type) {
	case string:
		return v
	case []any:
		var all strings.Builder
		for _, one := range v {
			all.WriteString(flat(t, one))
		}
		return all.String()
	case map[string]any:
		var all strings.Builder
		for key, one := range v {
			all.WriteString(key + flat(t, one))
		}
		return all.String()
	}
	return ""
}

// TestNoErrorChangesTheTerminal: errors contain text from files and servers.
func TestNoErrorChangesTheTerminal(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "explain", filepath.Join(t.TempDir(), odd))
	cmd.Env = append(os.Environ(), asProgram+"=1")
	out, err := cmd.CombinedOutput()
	if err == nil || !strings.Contains(string(out), `\x1b[2J`) {
		t.Errorf("%v: %q", err, out)
	}
	harmless(t, "an error", string(out))
}
