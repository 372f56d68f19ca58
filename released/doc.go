// Package released holds what users, scripts and Go programs may rely on, one list a file, and
// compares cleave with it. Tests alone use it: each list is checked beside the code that it is
// about.
//
// A line in a list is a promise: it stays, or its old name goes on working. A line that begins with
// "experimental " may still change.
//
// # Changing a format
//
// The folder files has each file as each release wrote it, and a test in the reader's package reads it. stored.txt lists the keys
// that releases know; the same test fails when another one is written. Only decisions.state and records of format 2 may get new
// keys, which releases skip.
//
//  1. A new fact goes into a new file, which no release reads. Mark a configuration key that a release does not know as fresh
//     in config/schema.go. It is then written only if it is set. Comment it out in config/example.yaml, which the packages install.
//  2. To change a format, let the reader take the next version too, and continue to write the old one.
//  3. Once the last release reads it, write it: raise the version and correct stored.txt.
//
// # A new release
//
// The version stands in internal/lib/version/version.go and in deploy/Chart.yaml. Once `make release-check` is green, tag the
// commit with v and that version, and run `make release`. Then raise the version in both files, and:
//
//  1. Add the commit to integration/toolchain/bin/releases.go, so that the tests of upgrades and of the Go API know it. Set
//     lastRelease in integration/fleet/upgrade_test.go.
//  2. Add a folder to files with what its program leaves on a node, large files packed with gzip. Its config.yaml is what
//     `cleave config` prints with every key set, and its scenario.yaml has every key. A file that is new in the release gets a
//     test in the reader's package, and its keys go into stored.txt. Copy the chart's values.yaml to
//     integration/chartpod/testdata/values-COMMIT.yaml.
//  3. In the lists, remove the word experimental from everything that the release includes.
//  4. Add the release to the table in docs/upgrading.md.
package released
