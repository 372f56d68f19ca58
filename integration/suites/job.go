package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// A job is one run of one row.
type job struct {
	runner
	vars map[string]string
	env  []string // for all its processes

	mu    sync.Mutex
	tests tally // guarded by mu while steps run
}

// words splits text at spaces, and then fills in the variables, so that a value stays one word.
func (j *job) words(text string) []string {
	words := strings.Fields(text)
	reference := regexp.MustCompile(`\$\{\w+\}`)
	for i, word := range words {
		words[i] = reference.ReplaceAllStringFunc(word, func(found string) string {
			if value, ok := j.vars[found[2:len(found)-1]]; ok {
				return value
			}
			return found
		})
	}
	return words
}

// A process is a command to run. Its output is the runner's, unless out is set.
type process struct {
	dir       string
	env, args []string
	out       io.Writer
}

// String gives the command as one would type it in a shell.
func (p process) String() string {
	var words []string
	for _, setting := range p.env {
		name, value, _ := strings.Cut(setting, "=")
		words = append(words, name+"="+quote(value))
	}
	for _, arg := range p.args {
		words = append(words, quote(arg))
	}
	if p.dir != "" {
		return "(cd " + quote(p.dir) + " && " + strings.Join(words, " ") + ")"
	}
	return strings.Join(words, " ")
}

func quote(word string) string {
	if regexp.MustCompile(`^[\w./=:,@+-]+$`).MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

func (j *job) exec(ctx context.Context, p process) error {
	if j.dry {
		fmt.Fprintln(j.out, p)
		return nil
	}
	cmd := exec.CommandContext(ctx, p.args[0], p.args[1:]...)
	// Tests have mounts and processes to clean up, so they are not killed.
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.Dir, cmd.Stdout, cmd.Stderr = p.dir, p.out, j.errs
	cmd.Env = slices.Concat(cmd.Environ(), j.env, p.env)
	if p.out == nil {
		cmd.Stdout = j.out
	}
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("run %s: %w", p, err)
	}
	return nil
}

// each runs commands, written as for words, until one fails.
func (j *job) each(ctx context.Context, commands ...string) error {
	for _, c := range commands {
		if err := j.exec(ctx, process{args: j.words(c)}); err != nil {
			return err
		}
	}
	return nil
}

// ask returns what a command prints. A dry run starts nothing, and takes standIn for the answer.
func (j *job) ask(ctx context.Context, standIn string, args ...string) (string, error) {
	if j.dry {
		return standIn, nil
	}
	var out bytes.Buffer
	err := j.exec(ctx, process{args: args, out: &out})
	return strings.TrimSpace(out.String()), err
}

// tool returns the path of a program of the toolchain, which builds it if need be.
func (j *job) tool(ctx context.Context, name string) (string, error) {
	return j.ask(ctx, name, slices.Concat(j.toolchain, []string{"get", name})...)
}
