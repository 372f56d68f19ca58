// Package distro installs the programs that tests and the demo need from the distribution: runc, a
// static busybox, the filesystem tools, CNI plugins, a C compiler for the race detector, and in
// separate sets the packages for booting a machine or a guest. As root on a machine with apt it
// installs what is missing; elsewhere it names that.
package distro

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
)

// Packages lists the packages of the whole set, by their names in Debian 13.
func (s Set) Packages() []string {
	var packages []string
	for _, n := range s.needs() {
		packages = append(packages, n.packages[0])
	}
	return sortedOnce(packages)
}

// Ensure installs what is missing of the set. If it can't (not root, no apt-get) the error is one
// line that names it.
func (s Set) Ensure(ctx context.Context, progress io.Writer) error {
	return ensure(ctx, progress, s.needs(), os.Geteuid() == 0)
}

func ensure(ctx context.Context, progress io.Writer, needs []need, root bool) error {
	lacking := missing(needs)
	if len(lacking) == 0 {
		return nil
	}
	if _, err := exec.LookPath("apt-get"); err != nil {
		return fmt.Errorf("this machine lacks %s, and has no apt-get: install them with its own package manager, and run this again", names(lacking))
	}
	if !root {
		return fmt.Errorf("this machine lacks %s: run this as root, or first: apt-get install %s", names(lacking), strings.Join(packagesFor(ctx, lacking), " "))
	}
	fmt.Fprintf(progress, "deps: installing %s with apt-get; about a minute\n", strings.Join(packagesFor(ctx, lacking), " "))
	if err := install(ctx, lacking); err != nil {
		// A new machine has no package lists, or old ones. An update also fails for a source that we don't need.
		updateErr := aptGet(ctx, "update", "-q")
		if err := install(ctx, lacking); err != nil {
			if updateErr != nil {
				fmt.Fprintln(progress, updateErr)
			}
			return fmt.Errorf("%w\ninstall %s by hand, and run this again; on Ubuntu some are in the component universe", err, names(lacking))
		}
	}
	if left := missing(needs); len(left) > 0 {
		return fmt.Errorf("apt-get has installed its packages, but this machine still lacks %s: check that PATH has /usr/sbin, as after `su -`", names(left))
	}
	return nil
}

func missing(needs []need) []need {
	return slices.DeleteFunc(slices.Clone(needs), func(n need) bool { return n.present() })
}

func names(needs []need) string {
	var all []string
	for _, n := range needs {
		all = append(all, n.what)
	}
	return strings.Join(all, ", ")
}

// packagesFor returns the packages that meet needs on this machine.
func packagesFor(ctx context.Context, needs []need) []string {
	known := func(pkg string) bool {
		shown, err := exec.CommandContext(ctx, "apt-cache", "show", pkg).Output()
		return err == nil && len(shown) > 0
	}
	var packages []string
	for _, n := range needs {
		chosen := 0
		if len(n.packages) > 1 {
			chosen = max(0, slices.IndexFunc(n.packages, known))
		}
		packages = append(packages, n.packages[chosen])
	}
	return sortedOnce(packages)
}

func sortedOnce(words []string) []string {
	slices.Sort(words)
	return slices.Compact(words)
}

func install(ctx context.Context, needs []need) error {
	return aptGet(ctx, append([]string{"install", "-y", "-q", "--no-install-recommends"}, packagesFor(ctx, needs)...)...)
}

func aptGet(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, "apt-get", args...)
	cmd.Env = append(os.Environ(), "DEBIAN_FRONTEND=noninteractive")
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("apt-get %s: %w\n%s", strings.Join(args, " "), err, strings.TrimSpace(string(output)))
	}
	return nil
}
