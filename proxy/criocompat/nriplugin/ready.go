package nriplugin

import (
	"context"
	"fmt"

	"github.com/cleave-cri/cleave/internal/lib/notready"
)

// notRegistered is the reason if the runtime is not ready because of this plugin, in the
// form of CRI's RuntimeCondition.reason.
const notRegistered = "NRIPluginNotRegistered"

// RuntimeStatus is an interceptor of the CRI's Status: while the plugin is not registered
// the runtime is reported as not ready, so that the kubelet does not create containers
// that it could not measure. If the runtime itself is not ready, its own reason stays.
func (p *Plugin) RuntimeStatus(_ context.Context, answer []byte) ([]byte, error) {
	p.mu.Lock()
	now := p.state
	p.mu.Unlock()
	if now.registered {
		return nil, nil
	}
	return notready.Answer(answer, notRegistered, fmt.Sprintf("%v: %v", ErrNotRegistered, now.reason))
}
