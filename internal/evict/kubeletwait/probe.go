package kubeletwait

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// hangsAfter is how long a measurement may take. It takes microseconds, but on an overloaded node it can wait more
// than a second for a core.
const hangsAfter = 3 * time.Second

var errHangs = errors.New("the kernel does not answer a measurement")

// probe takes a measurement that may hang in the kernel.
type probe[T any] struct {
	read func() (T, error)
	// hanging counts the reads that were given up and have not returned. While there is one, no
	// other begins, so that they neither pile up nor delay every call.
	hanging atomic.Int32
}

// get measures, or gives up after limit.
func (p *probe[T]) get(limit time.Duration) (none T, _ error) {
	if p.hanging.Load() > 0 {
		return none, errHangs
	}
	var value T
	done := make(chan error, 1)
	go func() {
		var err error
		defer func() {
			if v := recover(); v != nil { // it would end the proxy
				err = fmt.Errorf("measure the node: panic: %v", v)
			}
			done <- err
		}()
		value, err = p.read()
	}()
	select {
	case err := <-done:
		return value, err
	case <-time.After(limit):
		p.hanging.Add(1)
		go func() { <-done; p.hanging.Add(-1) }() //nolint:errcheck // too late to matter; it ends with read
		return none, errHangs
	}
}
