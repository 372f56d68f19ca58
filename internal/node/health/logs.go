package health

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/lib/process"
)

const (
	// logLimit is how long a log is read, and logBytes how much of it.
	logLimit, logBytes = 2 * time.Second, 2 << 20
	// logRest is for how long a routine check keeps what it has read.
	logRest = time.Minute
)

// logResult is the text that a search in a log has found.
type logResult struct {
	text string
	at   time.Time
}

// searchLog returns the result of a search, which a routine check repeats only after a rest.
func (k *check) searchLog(name string, search func() string) string {
	if last, known := k.logs[name]; known && k.depth == Routine && time.Since(last.at) < logRest {
		return last.text
	}
	k.logs[name] = logResult{search(), time.Now()}
	return k.logs[name].text
}

// journal returns the end of systemd's journal for this boot, the newest line first. Each line begins with its time in seconds.
// It does not use --boot: where the node is a container, a unit with a /proc of its own sees the ID of the machine's boot.
func (k *check) journal(ctx context.Context, match string) string {
	text, _ := k.journalSince(ctx, match, bootTime(), nil) //nolint:errcheck // it only explains a fault that is known
	return text
}

// journalSince is [check.journal] back to a time, and with only the wanted lines unless that is nil. It fails unless the
// journal has a line for match, of whatever age, and with a [silenceError] if the time is up.
func (k *check) journalSince(ctx context.Context, match string, since time.Time, wanted *regexp.Regexp) (string, error) {
	return probe(ctx, &k.probes, "journal "+match, func() (string, error) {
		ctx, cancel := context.WithTimeout(ctx, logLimit)
		defer cancel()
		cmd := exec.CommandContext(ctx, "journalctl", "--quiet", "--all", "--reverse", "--no-hostname", "--output=short-unix", "--lines=3000", match)
		cmd.Env = []string{"SYSTEMD_COLORS=0"}
		out, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			return "", err
		}
		lines := bufio.NewReader(io.LimitReader(out, logBytes))
		_, empty := lines.Peek(1)
		text := linesSince(lines, since, wanted)
		late := ctx.Err()
		cancel()
		_ = cmd.Wait() //nolint:errcheck // what it has printed counts
		return text, cmp.Or(late, empty)
	})
}

// linesSince reads a journal up to its first line from before a time, and returns the wanted lines; all for nil.
func linesSince(journal io.Reader, since time.Time, wanted *regexp.Regexp) string {
	var text strings.Builder
	for lines := bufio.NewReader(journal); ; {
		line, err := lines.ReadString('\n')
		for at := range messages(line) {
			if at.Before(since) {
				return text.String()
			}
		}
		if wanted == nil || wanted.MatchString(line) {
			text.WriteString(line)
		}
		if err != nil {
			return text.String()
		}
	}
}

// bootTime is when the first process has started; zero if that is not known.
func bootTime() time.Time {
	stat, err := process.Read(1, procfs.Proc.Stat)
	if err != nil {
		return time.Time{}
	}
	seconds, _ := stat.StartTime() //nolint:errcheck // then it is long ago
	return time.Unix(int64(seconds), 0)
}

// journalLine matches the time and the message of a line.
var journalLine = regexp.MustCompile(`^(\d+\.\d+) \S+: (.*)`)

// messages iterates over the lines of [check.journal].
func messages(journal string) iter.Seq2[time.Time, string] {
	return func(yield func(time.Time, string) bool) {
		for line := range strings.Lines(journal) {
			match := journalLine.FindStringSubmatch(line)
			if match == nil {
				continue
			}
			seconds, _ := strconv.ParseFloat(match[1], 64) //nolint:errcheck // it has matched
			if !yield(time.UnixMicro(int64(seconds*1e6)), match[2]) {
				return
			}
		}
	}
}

var (
	// fatalLine matches the last words of containerd, of the kubelet, and of a Go program that panics.
	fatalLine = regexp.MustCompile(`^(containerd: |panic: |fatal error: |F\d{4} )|level=fatal|"command failed"|"Failed to (start|run) [^"]*"`)
	// runningLine matches what they log when they have started well: an earlier failure is over then.
	runningLine = regexp.MustCompile(`containerd successfully booted|Starting kubelet main sync loop`)
	// lineHeader matches the time and place before a message.
	lineHeader = regexp.MustCompile(`^([EF]\d{4} [^\]]*\] |time="[^"]*" level=\w+ msg=)`)
)

// fatalError returns why a unit has last ended; empty if it was stopped, or if that is unknown.
func (k *check) fatalError(ctx context.Context, unit string) string {
	if unit == "" {
		return ""
	}
	return k.searchLog(unit, func() string { return lastFatal(k.journal(ctx, "_SYSTEMD_UNIT="+unit+".service")) })
}

func lastFatal(journal string) string {
	for _, message := range messages(journal) {
		if fatalLine.MatchString(message) {
			return strings.Clone(lineHeader.ReplaceAllString(message, ""))
		}
		if runningLine.MatchString(message) {
			break
		}
	}
	return ""
}

// kernelLog returns the kernel's newest error about a device. /dev/kmsg needs no disk, and the journal no right to the device.
func (k *check) kernelLog(ctx context.Context, device fsstats.Device, source string) string {
	name := cmp.Or(kernelName(device), filepath.Base(source))
	return k.searchLog("kernel "+name, func() string {
		lines := kernelMessages()
		if len(lines) == 0 {
			for _, message := range messages(k.journal(ctx, "_TRANSPORT=kernel")) {
				lines = append(lines, message)
			}
		}
		return newestAbout(name, lines)
	})
}

var kernelError = regexp.MustCompile(`(?i)error|corrupt|shut ?down|shutting down|abort|fail|timeout|timed out|not responding|forced readonly`)

// newestAbout returns the first of some lines that is an error, and names a device. A mount of the device ends the search.
func newestAbout(device string, lines []string) string {
	namesIt := regexp.MustCompile(`\b` + regexp.QuoteMeta(device) + `\b`)
	for _, line := range lines {
		switch {
		case !namesIt.MatchString(line):
		case strings.Contains(line, ": mounted filesystem"), strings.Contains(line, "Mounting V"):
			return ""
		case kernelError.MatchString(line):
			return strings.Clone(line)
		}
	}
	return ""
}

// kernelMessages returns the kernel's log, the newest line first (Documentation/ABI/testing/dev-kmsg).
func kernelMessages() (lines []string) {
	fd, err := syscall.Open("/dev/kmsg", syscall.O_RDONLY|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	defer syscall.Close(fd) //nolint:errcheck // only read
	var file syscall.Stat_t
	if syscall.Fstat(fd, &file) != nil || file.Mode&syscall.S_IFMT != syscall.S_IFCHR || file.Rdev != kmsgDevice {
		return nil // in a node that is a container it may lead to the console, whose input is not cleave's
	}
	record := make([]byte, 8192)
	for read := 0; read < 8*logBytes; {
		n, err := syscall.Read(fd, record)
		if errors.Is(err, syscall.EPIPE) { // older lines were overwritten
			continue
		}
		if err != nil || n == 0 {
			break
		}
		read += n
		_, message, _ := strings.Cut(string(record[:n]), ";")
		message, _, _ = strings.Cut(message, "\n")
		if kernelError.MatchString(message) || strings.Contains(message, "ount") {
			lines = append(lines, message)
		}
	}
	slices.Reverse(lines)
	return lines
}

// kmsgDevice is the device 1:11.
const kmsgDevice = 1<<8 | 11
