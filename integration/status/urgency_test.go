package status

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/cleave-cri/cleave/integration/testnode"
)

// TestTheDiskThatFillsComesFirst: it is the headline although another is closer to its line, with a daemon and without.
func TestTheDiskThatFillsComesFirst(t *testing.T) {
	t.Parallel()
	n := start(t, "node", "images")
	testnode.Must(t, os.WriteFile(filepath.Join(n.Disks["node"].Path(), "static"), make([]byte, 230<<20), 0o600))
	const static, filling = `No disk is short\. Closest: \S+ \(volumes, logs\)`, `No disk is short\. Closest: \S+ \(images, writable layers\)`
	n.prints(t, "^"+static, "status")
	n.saysAlone(t, "status", works, notice+static)

	n.schedule(t, "writer", "1Mi", "while :; do head -c 170000 /dev/zero; usleep 100000; done >/output")
	const soon = `\nSOON   \S+ \(images, writable layers\) will be short in [^\n]*growing fastest: shop/writer`
	n.prints(t, "(?s)^"+filling+".*"+soon, "status")
	n.saysAlone(t, "status", works, notice+filling, soon)
}
