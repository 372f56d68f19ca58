//go:build !hasty

package daemon

import "time"

// handoverGrace is how long calls in flight may take after a new process took over, if it can't
// take over the calls as well: pulling a large image takes minutes.
const handoverGrace = 15 * time.Minute
