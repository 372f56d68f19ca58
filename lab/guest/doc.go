// Package guest boots a real Linux in qemu, for tests of what this machine's kernel or init can't
// do: project quota, the controllers of cgroup v2, systemd as PID 1. The guest is
// Debian 13: its systemd, its kernel, its runc; tests pass their own programs in.
//
// [Root] makes the guest's root filesystem once and keeps it in the cache. [Run] boots it, passes
// files in, runs one command as a systemd unit and copies out the files that the command left. The
// root in the cache never changes: each guest writes to a temporary file of its own. The processor
// is emulated in software, because /dev/kvm may exist and not work, so a guest is several times
// slower than the machine and takes some 15 seconds to boot and stop: one boot per suite, not per
// test.
//
// It needs root, the packages that `go run ./integration/toolchain deps guest` installs, and a lab
// run, which ends qemu and removes the files whatever happens to the test.
package guest
