// Package clamp converts between signed and unsigned integers without wrapping around. The kernel and
// the CRI count in uint64, Kubernetes and the engine in int64.
package clamp

import "math"

// Int64 returns n, or the largest int64 if n is greater.
func Int64(n uint64) int64 { return int64(min(n, math.MaxInt64)) }

// Uint64 returns n, or 0 if n is negative.
func Uint64(n int64) uint64 { return uint64(max(n, 0)) }
