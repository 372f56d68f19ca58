package prune

import (
	"fmt"
	"net"
	"os"
	"time"

	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Event sums up what was deleted.
func (p *Plan) Event(now time.Time) explain.Event {
	deleted := p.Items.Where(func(i Item) bool { return i.Deleted })
	e := explain.Event{At: now, What: "reclaimed", Deleted: len(deleted)}
	for _, d := range p.Disks {
		if d.Gained != nil && d.Expected.Bytes > 0 {
			e.FreedBytes += max(d.Gained.Bytes, 0)
		}
	}
	e.Text = fmt.Sprintf("%s by `cleave prune`: %s freed, %s expected", deleted, size(e.FreedBytes), size(deleted.Frees("").Bytes))
	return e
}

// Log writes each deleted item to the system log at a socket, as far as that answers within a second. Package syslog
// has no such limit, and a logger on a full disk may hang.
func (p *Plan) Log(socket string) {
	conn, err := net.Dial("unixgram", socket)
	if err != nil {
		return
	}
	defer conn.Close() //nolint:errcheck // datagrams are not buffered
	if conn.SetDeadline(time.Now().Add(time.Second)) != nil {
		return
	}
	const daemonNotice = 3<<3 | 5 // RFC 3164
	write := func(text string) { fmt.Fprintf(conn, "<%d>cleave[%d]: %s", daemonNotice, os.Getpid(), text) }
	write("deleted " + p.Event(time.Now()).Text)
	for _, item := range p.Items {
		if item.Deleted {
			write(fmt.Sprintf("deleted %s (%s)", termtext.Name(item.Name), item.Kind))
		}
	}
}
