package wait

import (
	"os"
	"strconv"
	"time"
)

// SlowdownEnv is the environment variable with the whole number by which the time limits of the lab and
// of tests are multiplied, for a processor that is emulated.
const SlowdownEnv = "CLEAVE_LAB_SLOWDOWN"

// Limit returns a time limit as it applies on this machine. It is for how long something may take
// before it counts as stuck, never for a time that a test asserts.
func Limit(usual time.Duration) time.Duration {
	factor, err := strconv.Atoi(os.Getenv(SlowdownEnv))
	if err != nil || factor < 1 {
		return usual
	}
	return usual * time.Duration(factor)
}
