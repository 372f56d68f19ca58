//go:build hasty

package daemon

import "time"

// handoverGrace is this short only in the program for tests that hand over again and again.
const handoverGrace = 5 * time.Second
