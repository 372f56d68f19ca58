package fsstats

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
)

// Mount is one mount of the mount table (proc_pid_mountinfo(5)).
type Mount struct {
	// ID is the kernel's number of the mount, as statx(2) returns it.
	ID uint64
	// Device identifies the filesystem; see the package comment.
	Device Device
	// Mountpoint is where it is mounted, Root is the folder of the filesystem that is mounted: "/"
	// for all of it.
	Mountpoint, Root string
	// Type is the kernel's name of the filesystem type, Source what was mounted.
	Type, Source string
	// Options are the filesystem's own, as written in the table; [Unescape] reads one.
	Options string
}

// Upper is the upper folder of an overlay, by the path with which it was mounted; empty if it has none, or that is relative.
func (m Mount) Upper() string {
	for option := range strings.SplitSeq(m.Options, ",") {
		if upper, ok := strings.CutPrefix(option, "upperdir="); ok && strings.HasPrefix(upper, "/") {
			return Unescape(upper)
		}
	}
	return ""
}

// EachMount calls do for each mount of this process's mount table, in its order: of several at one
// mountpoint the one mounted last comes last. It asks no filesystem and keeps nothing: a user who
// may mount may make a hundred thousand mounts. The strings share one buffer, so clone what you
// keep.
func EachMount(do func(Mount)) error { return eachMountOf("self", do) }

func eachMountOf(process string, do func(Mount)) error {
	f, err := os.Open("/proc/" + process + "/mountinfo")
	if err != nil {
		return fmt.Errorf("read mount table: %w", err)
	}
	defer f.Close() //nolint:errcheck // only read
	if err := ReadMounts(f, do); err != nil {
		return fmt.Errorf("read mount table: %w", err)
	}
	return nil
}

// Mounts is [EachMount] for the mount table of a process; 0 stands for this one.
func (p *Prober) Mounts(pid int, do func(Mount)) error {
	if pid == 0 {
		return EachMount(do)
	}
	return eachMountOf(strconv.Itoa(pid), do)
}

// ReadMounts is [EachMount] for any mount table. Lines may be of any length: those of overlays with
// hundreds of layers are long. A line that it can't parse is skipped, because a pod may have
// influenced it; if there is no other line, that is an error.
func ReadMounts(r io.Reader, do func(Mount)) error {
	var odd error
	some := false
	for in := bufio.NewReaderSize(r, 64<<10); ; {
		line, err := in.ReadString('\n')
		if line = strings.TrimSuffix(line, "\n"); line != "" {
			if m, ok := parseMount(line); ok {
				some = true
				do(m)
			} else if odd == nil {
				odd = fmt.Errorf("not a mount table: %.60q", line)
			}
		}
		switch {
		case errors.Is(err, io.EOF) && some:
			return nil
		case errors.Is(err, io.EOF):
			return odd
		case err != nil:
			return err
		}
	}
}

// parseMount splits a line: numbers, paths, options and optional fields, a dash, and the fields
// about the filesystem.
func parseMount(line string) (m Mount, ok bool) {
	front, back, ok := strings.Cut(line, " - ")
	if !ok {
		return Mount{}, false
	}
	var fields [5]string // ID, parent, device, root, mountpoint
	for i := range fields {
		if fields[i], front, ok = strings.Cut(front, " "); !ok {
			return Mount{}, false
		}
	}
	id, err := strconv.ParseUint(fields[0], 10, 64)
	major, minor, _ := strings.Cut(fields[2], ":")
	maj, errMajor := strconv.ParseUint(major, 10, 32)
	low, errMinor := strconv.ParseUint(minor, 10, 32)
	tail := strings.SplitN(back, " ", 3)
	if cmp.Or(err, errMajor, errMinor) != nil || len(tail) < 3 {
		return Mount{}, false
	}
	return Mount{
		ID: id, Device: Device{Major: uint32(maj), Minor: uint32(low)}, Root: Unescape(fields[3]), Mountpoint: Unescape(fields[4]),
		Type: tail[0], Source: Unescape(tail[1]), Options: tail[2],
	}, true
}

// Unescape undoes the escapes of the mount table: a backslash and three octal digits.
func Unescape(s string) string {
	if !strings.Contains(s, `\`) {
		return s
	}
	var out strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+3 < len(s) {
			if c, err := strconv.ParseUint(s[i+1:i+4], 8, 8); err == nil {
				out.WriteByte(byte(c))
				i += 3
				continue
			}
		}
		out.WriteByte(s[i])
	}
	return out.String()
}

// parseMounts reads the wanted mounts of a table, by mount ID.
func parseMounts(r io.Reader, wanted func(id uint64) bool) (map[uint64]mount, error) {
	table := map[uint64]mount{}
	err := ReadMounts(r, func(m Mount) {
		if wanted(m.ID) {
			table[m.ID] = mount{
				device: m.Device, mountpoint: strings.Clone(m.Mountpoint), root: strings.Clone(m.Root),
				fstype: strings.Clone(m.Type), from: strings.Clone(m.Source),
			}
		}
	})
	if err != nil {
		return nil, err
	}
	return table, nil
}

// OwnMounts is the mount table of this process.
func OwnMounts() (mounts MountTable, _ error) {
	err := EachMount(func(m Mount) {
		mounts = append(mounts, Mount{Device: m.Device, Type: strings.Clone(m.Type), Mountpoint: strings.Clone(m.Mountpoint), Root: strings.Clone(m.Root)})
	})
	return mounts, err
}
