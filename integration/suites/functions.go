package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
)

// clearResults keeps the events of earlier runs out of `make summary`.
func clearResults(ctx context.Context, j *job) error {
	old, err := filepath.Glob(filepath.Join(j.vars["RESULTS"], "*.json"))
	if err != nil {
		return err
	}
	return j.exec(ctx, process{args: append([]string{"rm", "-f"}, old...)})
}

func lint(ctx context.Context, j *job) (err error) {
	if j.vars["LINTER"], err = j.tool(ctx, "golangci-lint"); err != nil {
		return err
	}
	j.env = append(j.env, j.anyPath(), "CGO_ENABLED=0")
	return j.each(ctx, "${LINTER} config verify", "${LINTER} run --allow-parallel-runners ./...")
}

// fuzz runs the targets one by one, because go test takes only one at a time.
func fuzz(ctx context.Context, j *job) error {
	listed, err := j.ask(ctx, "FuzzEACH\nok PACKAGE", "go", "test", "-list", "^Fuzz", "./...")
	if err != nil {
		return errors.Join(err, errors.New(listed))
	}
	var targets []string
	for line := range strings.Lines(listed) {
		switch words := strings.Fields(line); {
		case strings.HasPrefix(line, "Fuzz"):
			targets = append(targets, words[0])
		case len(words) > 1 && words[0] == "ok": // follows the names of its package
			for _, target := range targets {
				fmt.Fprintf(j.errs, "fuzz: %s %s for %s\n", words[1], target, j.vars["FUZZTIME"])
				err = errors.Join(err, fuzzOne(ctx, j, words[1], target))
			}
			targets = nil
		}
	}
	return err
}

// fuzzTimeUp is how go test may report that -fuzztime is over: it sees its deadline before it has cancelled its workers.
// A real failure has a file and a line, and names the failing input.
var fuzzTimeUp = regexp.MustCompile(`\n--- FAIL: Fuzz\w+ \(.*\)\n +context deadline exceeded\nFAIL\n`)

func fuzzOne(ctx context.Context, j *job, pkg, target string) error {
	var out bytes.Buffer
	err := j.exec(ctx, process{args: j.words("go test -run ^$ -fuzz ^" + target + "$ -fuzztime ${FUZZTIME} " + pkg), out: io.MultiWriter(j.out, &out)})
	if err != nil && fuzzTimeUp.Match(out.Bytes()) {
		fmt.Fprintf(j.errs, "fuzz: %s found nothing; go test took the end of its time for a failure\n", target)
		return nil
	}
	return err
}

// unpack puts the files of a commit into a new folder.
func unpack(ctx context.Context, j *job, commit, dir string) error {
	return j.each(ctx, "rm -rf "+dir, "mkdir -p "+dir,
		"git archive -o "+dir+".tar "+commit, "tar -xf "+dir+".tar -C "+dir, "rm "+dir+".tar")
}

// guestPackages builds what a guest upgrades through: a package of the last release, and two of
// this checkout.
func guestPackages(ctx context.Context, j *job) error {
	releases, err := j.ask(ctx, "RELEASE", slices.Concat(j.toolchain, []string{"releases"})...)
	if err != nil {
		return err
	}
	first, last := "dist/released", releases[strings.LastIndex(releases, "\n")+1:]
	firstVersion := "$(RELEASE)" // the release's own Makefile expands it
	if err := unpack(ctx, j, last, first); err != nil {
		fmt.Fprintf(j.errs, "%v\nwithout history all packages are of this checkout\n", err)
		first = "."
		firstVersion = "0.0.0"
	}
	if err := j.each(ctx, "rm -rf dist/guest", "mkdir -p dist/guest"); err != nil {
		return err
	}
	// The first two have the package versions that they are released with.
	versions := []string{"VERSION=guest-1 PACKAGE_VERSION=" + firstVersion, "", "VERSION=guest-3 PACKAGE_VERSION=999"}
	for i, from := range []string{first, ".", "."} {
		if err := j.each(ctx,
			fmt.Sprintf("make -s -C %s packages ARCHITECTURES=%s KINDS=deb %s", from, runtime.GOARCH, versions[i]),
			fmt.Sprintf("find %s/dist/packages -name *.deb -exec mv {} dist/guest/%d.deb ;", from, i+1),
		); err != nil {
			return err
		}
	}
	return nil
}

// findHelm puts the toolchain's helm into PATH.
func findHelm(ctx context.Context, j *job) error {
	helm, err := j.tool(ctx, "helm")
	j.env = append(j.env, "PATH="+filepath.Dir(helm)+":"+j.getenv("PATH"))
	return err
}

// benchReport runs each benchmark, right after it that of the commit BEFORE, and writes the page.
func benchReport(ctx context.Context, j *job) error {
	const old = "dist/bench/before"
	var benches []row
	for name := range strings.FieldsSeq(j.vars["BENCHES"]) {
		bench, err := j.find("bench-" + name)
		if err != nil {
			return err
		}
		benches = append(benches, bench)
	}
	if err := j.each(ctx, "rm -rf dist/bench", "mkdir -p dist/bench"); err != nil {
		return err
	}
	page := "go run ./integration/bench page dist/bench/now.txt"
	compare := j.vars["BEFORE"] != ""
	if compare {
		page += " dist/bench/before.txt"
		if err := unpack(ctx, j, "${BEFORE}", old); err != nil {
			return err
		}
		if err := j.each(ctx, "make -s -C "+old+" build"); err != nil {
			return err
		}
	}
	measure := func(bench row, how, file string, show io.Writer) error {
		var figures bytes.Buffer
		err := j.exec(ctx, process{args: j.words("make -s " + how + " " + bench.name + " BENCHTIME=${BENCHTIME}"), out: io.MultiWriter(&figures, show)})
		if j.dry {
			return err
		}
		return errors.Join(err, appendTo(file, figures.Bytes()))
	}
	for _, bench := range benches {
		if err := measure(bench, "", "dist/bench/now.txt", j.out); err != nil {
			return err
		}
		if !compare {
			continue
		}
		// Some measure a program; the others measure the code of their own checkout.
		how := "-C " + old
		if slices.ContainsFunc(bench.vars, func(v variable) bool { return v.name == "CLEAVE" }) {
			how = "CLEAVE=" + old + "/bin/cleave"
		}
		if err := measure(bench, how, "dist/bench/before.txt", io.Discard); err != nil {
			fmt.Fprintf(j.errs, "%s has no figures of %s: %v\n", j.vars["BEFORE"], bench.name, err)
		}
	}
	return j.each(ctx, "rm -rf "+old, page)
}

func appendTo(file string, text []byte) error {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	return errors.Join(err, f.Close())
}
