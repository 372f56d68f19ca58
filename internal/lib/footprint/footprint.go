// Package footprint says what this process holds, for the status of cleave serve and of the
// snapshotter.
package footprint

import (
	"runtime"
	"runtime/metrics"
)

// Memory is a process's own memory.
type Memory struct {
	// HeapBytes is what the heap holds now, dead objects not yet collected included.
	HeapBytes uint64 `json:"heapBytes"`
	// LiveBytes is what the last garbage collection has kept; 0 before the first.
	LiveBytes uint64 `json:"liveBytes,omitempty"`
	// AllocatedBytes is what was ever allocated on the heap.
	AllocatedBytes uint64 `json:"allocatedBytes"`
	// Goroutines is how many there are now.
	Goroutines int `json:"goroutines,omitempty"`
}

// Read asks the Go runtime, without stopping it.
func Read() Memory {
	samples := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/gc/heap/live:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(samples)
	return Memory{
		HeapBytes: samples[0].Value.Uint64(), LiveBytes: samples[1].Value.Uint64(), AllocatedBytes: samples[2].Value.Uint64(),
		Goroutines: runtime.NumGoroutine(),
	}
}
