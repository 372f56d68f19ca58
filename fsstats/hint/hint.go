// Package hint finds, from cheap kernel counters, the processes and cgroups that may have written
// to a disk lately. A hint orders work and proves nothing: deleting a file changes none of these
// counters, nor does creating an empty one. It imports nothing else of this module.
//
// A hint is a number. If it has changed, there was a write; a larger number means nothing, because
// counters disappear with their processes.
package hint

import (
	"bytes"
	"hash/fnv"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// usualBytes is enough for most kernel files. maxBytes is about how much of one is read: io.stat has a line for each disk.
const usualBytes, maxBytes = 4 << 10, 64 << 10

// OfProcesses is the sum of what processes have dirtied in the page cache or written past it:
// write_bytes of /proc/PID/io (proc_pid_io(5)), stores into mapped files included. What they sent
// to sockets and pipes does not count. It needs the right to trace them. ok is false if none of
// them could be read.
func OfProcesses(pids []int) (counter uint64, ok bool) {
	var buffer [usualBytes]byte
	for _, pid := range pids {
		content, err := read("/proc/"+strconv.Itoa(pid)+"/io", buffer[:])
		if err != nil {
			continue // it has ended
		}
		if n, found := field(content, "write_bytes: "); found {
			counter += n
			ok = true
		}
	}
	return counter, ok
}

// Processes lists those of a cgroup, without the cgroups below it, and some thousands at most. One that is gone has none.
func Processes(folder string) (pids []int) {
	var buffer [usualBytes]byte
	content, _ := read(folder+"/cgroup.procs", buffer[:]) //nolint:errcheck // see above
	for line := range bytes.Lines(content) {
		number, whole := bytes.CutSuffix(line, []byte("\n"))
		if pid, err := strconv.Atoi(string(number)); err == nil && pid > 0 && whole {
			pids = append(pids, pid)
		}
	}
	return pids
}

// OfCgroup is computed from the counters of a version 2 cgroup: what it has written to disks
// (io.stat, counted when the disk is written) and its dirty memory (memory.stat, counted at once).
// ok is false if the cgroup has neither, as on version 1.
func OfCgroup(folder string) (counter uint64, ok bool) {
	var buffer [usualBytes]byte
	sum := fnv.New64a()
	if content, err := read(filepath.Join(folder, "io.stat"), buffer[:]); err == nil {
		ok = true
		for line := range bytes.Lines(content) {
			for _, name := range []string{" wbytes=", " dbytes="} {
				n, _ := field(line, name)
				sum.Write(strconv.AppendUint(nil, n, 16))
			}
		}
	}
	if content, err := read(filepath.Join(folder, "memory.stat"), buffer[:]); err == nil {
		for _, name := range []string{"\nfile_dirty ", "\nfile_writeback "} {
			n, found := field(content, name)
			ok = ok || found
			sum.Write(strconv.AppendUint([]byte{' '}, n, 16))
		}
	}
	if !ok {
		return 0, false
	}
	return sum.Sum64(), true
}

// field finds the number after a name.
func field(content []byte, name string) (n uint64, found bool) {
	_, rest, found := bytes.Cut(content, []byte(name))
	if !found {
		return 0, false
	}
	end := 0
	for end < len(rest) && rest[end] >= '0' && rest[end] <= '9' {
		end++
	}
	n, err := strconv.ParseUint(string(rest[:end]), 10, 64)
	return n, err == nil
}

// read reads a kernel file, into buffer if that is large enough. os.Open would try to poll it, which takes longer than the reading.
func read(path string, buffer []byte) ([]byte, error) {
	fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer syscall.Close(fd) //nolint:errcheck // only read
	for content := buffer[:0]; ; content = slices.Grow(content, 1) {
		n, err := syscall.Read(fd, content[len(content):cap(content)])
		if err != nil {
			return nil, err
		}
		if content = content[:len(content)+n]; n == 0 || len(content) >= maxBytes {
			return content, nil
		}
	}
}

// Dirty is how much was written to all disks together and is still in memory (proc_meminfo(5)).
func Dirty() (bytes uint64, ok bool) {
	content, err := read("/proc/meminfo", make([]byte, usualBytes))
	_, rest, found := strings.Cut(string(content), "\nDirty:")
	if err != nil || !found {
		return 0, false
	}
	kibibytes, ok := field([]byte(strings.TrimLeft(rest, " ")), "")
	return kibibytes << 10, ok
}
