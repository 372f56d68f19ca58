package kube

import (
	"context"
	"time"
)

// Outlast returns a context that ends a grace period after ctx does, for calls that must not be
// broken off halfway.
func Outlast(ctx context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(grace, cancel) })
	return longer, func() { stop(); cancel() }
}
