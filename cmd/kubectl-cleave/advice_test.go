package main

import (
	"errors"
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/internal/api/gateway"
)

// textsIn returns the string literals of the programs in some folders, with a word for each verb of a format.
func textsIn(t *testing.T, folders string) (texts []string) {
	t.Helper()
	// Only the node's own commands print these.
	own := regexp.MustCompile(`_test\.go$|/view/(top|dump|metrics)/|/live/serve\.go$|/api/client\.go$`)
	verb := regexp.MustCompile(`%(\[\d\])?[sqdvw]`)
	for folder := range strings.FieldsSeq(folders) {
		err := filepath.WalkDir("../../"+folder, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || own.MatchString(path) {
				return err
			}
			source, err := os.ReadFile(path)
			var s scanner.Scanner
			s.Init(token.NewFileSet().AddFile(path, -1, len(source)), source, nil, 0)
			for _, kind, literal := s.Scan(); kind != token.EOF; _, kind, literal = s.Scan() {
				if text, err := strconv.Unquote(literal); err == nil && literal[0] == '"' {
					texts = append(texts, verb.ReplaceAllString(text, "x"))
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return texts
}

// parsed has a shell split a command of the plugin, and the plugin parse that.
func parsed(t *testing.T, command string) (*session, error) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "sh", "-c", `printf '%s\0' `+command).Output()
	if err != nil {
		return nil, err
	}
	var s session
	cmd, args, err := s.root().Find(strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00")[2:])
	if err != nil {
		return nil, err
	}
	if err := cmd.ParseFlags(args); err != nil {
		return nil, err
	}
	if args = cmd.Flags().Args(); !cmd.HasParent() && len(args) > 0 && args[0] != "n1" && args[0] != "NODE" {
		return nil, errors.New("it takes that command for a node")
	}
	return &s, cmd.ValidateArgs(args)
}

// TestPrintedCommandsAreTheUsers takes every text from the code that makes a node's answers, and from the plugin's own.
func TestPrintedCommandsAreTheUsers(t *testing.T) {
	t.Parallel()
	ofNode := textsIn(t, "internal/view internal/assessment internal/node internal/api internal/garbage internal/evict/kubeletwait")
	ofPlugin := slices.DeleteFunc(textsIn(t, "kubectl cmd/kubectl-cleave"), func(text string) bool { return !strings.Contains(text, "`kubectl cleave") })
	whole := regexp.MustCompile(`^cleave (du|explain|images|orphans|top|doctor|prune|install)\b( [^:]*)?$`)
	quoted := regexp.MustCompile("(by )?`((?:kubectl )?cleave [^`]*|kubectl cleave)`(.{0,45})")
	for form, a := range map[string]gateway.Advice{
		"chart with the proxy": {Installed: true}, "chart without it": {Namespace: "ops", Pod: "cleave-x", Container: "cleave"}, "short-lived pod": {},
	} {
		t.Run(form, func(t *testing.T) {
			t.Parallel()
			a.Node, a.KubectlFlags, a.PluginFlags = "n1", []string{"--context", "my prod", "--insecure-skip-tls-verify"}, []string{"--debug-namespace", "ops"}
			place, commands := "on the node, after copying cleave there", map[string]bool{}
			if a.Installed {
				place = "on the node"
			}
			var texts []string
			for _, text := range ofPlugin {
				texts = append(texts, a.RepeatIn(text))
			}
			for _, text := range ofNode {
				texts = append(texts, a.Text(text))
				if !whole.MatchString(text) {
					continue
				}
				all := []string{text}
				if strings.HasSuffix(text, " ") {
					all = []string{text + "shop/web", text + "'/a b'"}
				}
				for _, line := range a.Report(gateway.Report{Verdict: []gateway.Line{{Commands: all[:1]}, {Commands: all[len(all)-1:]}}}).Verdict {
					if c := line.Commands[0]; strings.HasPrefix(c, "kubectl cleave") {
						commands[c] = true
					} else if !strings.HasPrefix(c, place+": ") && (a.Container == "" || !strings.Contains(c, " exec ")) {
						t.Errorf("the user does not have %s", c)
					}
				}
			}
			for _, text := range texts {
				for _, m := range quoted.FindAllStringSubmatch(text, -1) {
					if strings.HasPrefix(m[2], "kubectl") {
						commands[m[2]] = true
					} else if m[1] == "" && !strings.HasPrefix(m[3], " ("+place+")") && !strings.HasPrefix(m[3], " on the node") {
						t.Errorf("the user does not have %s: %s", m[2], text)
					}
				}
			}
			if len(commands) < 15 {
				t.Errorf("only these commands were found: %v", commands)
			}
			for c := range commands {
				if s, err := parsed(t, c); err != nil {
					t.Errorf("%s: %v", c, err)
				} else if s.overrides.CurrentContext != "my prod" || s.debug.Namespace != "ops" {
					t.Errorf("%s lacks the user's flags", c)
				}
			}
		})
	}
	t.Run("flags", func(t *testing.T) {
		t.Parallel()
		root := new(session).root()
		has := func(name string) bool {
			return slices.ContainsFunc(append(root.Commands(), root), func(c *cobra.Command) bool { return c.Flag(name) != nil })
		}
		// A flag in a sentence has a word before it. These are of commands that the same line names.
		flag, inCommand := regexp.MustCompile(`(?:[a-z,;:] |\()--([a-z-]+)`), regexp.MustCompile("`[^`]*`|^(cleave|kubectl|journalctl|dmesg|u?mount|fsfreeze|ctr|docker|podman|buildctl) .*")
		ofOthers := []string{"audit-log-maxbackup"}
		for _, text := range ofNode {
			for _, m := range flag.FindAllStringSubmatch(inCommand.ReplaceAllString(gateway.Advice{}.Text(text), ""), -1) {
				if !has(m[1]) && !slices.Contains(ofOthers, m[1]) {
					t.Errorf("the plugin has no --%s: %s", m[1], text)
				}
			}
		}
	})
}

func TestRepeatedFlagsHaveNoSecrets(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"-n shop --debug-pod":                                   "",
		"--token secret --username u --password secret":         "--password REDACTED --token REDACTED --username u",
		"-s https://u:secret@a:1 --proxy-url socks5://secret@b": "--proxy-url socks5://REDACTED@b --server https://REDACTED@a:1",
		"--as u --as-group a --as-group b --as-uid 7":           "--as u --as-group a --as-group b --as-uid 7",
		"--insecure-skip-tls-verify --request-timeout 5s":       "--insecure-skip-tls-verify --request-timeout 5s",
		"--disable-compression=false --client-key k --user u":   "--client-key k --disable-compression=false --user u",
	} {
		s, err := parsed(t, "kubectl cleave "+args)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, strings.Join(given(s.connection), " ")); diff != "" {
			t.Errorf("%s (-want +got):\n%s", args, diff)
		}
	}
}
