package journal

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os/exec"
	"regexp"
	"slices"
	"time"
)

// namesBytes is how much of containerd's log is searched for the names of images.
const namesBytes = 4 << 20

// pulled matches the line with which containerd, from 1.6 on, ends a pull. Its quotes are escaped.
var pulled = regexp.MustCompile(`"PullImage \\"([^"\\]+)\\" returns image reference \\"(sha256:[0-9a-f]+)\\"`)

// ImageNames returns the names by which images were last pulled before a time, by ID. It has those that it finds in
// containerd's log before ctx ends.
func ImageNames(ctx context.Context, ids []string, until time.Time) map[string]string {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	cmd := exec.CommandContext(ctx, "journalctl", "--quiet", "--no-pager", "--all", "--reverse", "--output=cat",
		fmt.Sprint("--until=@", until.Unix()+1), "_SYSTEMD_UNIT=containerd.service")
	cmd.Env = []string{"SYSTEMD_COLORS=0"}
	out, err := cmd.StdoutPipe()
	if err != nil || cmd.Start() != nil {
		return nil
	}
	names := scanNames(io.LimitReader(out, namesBytes), ids)
	stop()
	_ = cmd.Wait() //nolint:errcheck // it was just killed, and an image can do without its name
	return names
}

func scanNames(newestFirst io.Reader, ids []string) map[string]string {
	names := map[string]string{}
	lines := bufio.NewScanner(newestFirst)
	lines.Buffer(nil, namesBytes)
	for len(names) < len(ids) && lines.Scan() {
		found := pulled.FindStringSubmatch(lines.Text())
		if found != nil && slices.Contains(ids, found[2]) && names[found[2]] == "" {
			names[found[2]] = found[1]
		}
	}
	return names
}
