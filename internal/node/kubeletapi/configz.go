package kubeletapi

import (
	"context"
	"time"

	"github.com/cleave-cri/cleave/config/kubelet"
)

const (
	// usualPort is where a kubelet is asked whose settings are not known yet.
	usualPort      = 10250
	configzTimeout = 5 * time.Second
)

// Reader returns a reader of settings that asks a kubelet itself if files don't tell them, until
// ctx ends.
func (c Client) Reader(ctx context.Context) kubelet.Reader {
	return kubelet.Reader{Configz: func(pid int) ([]byte, error) { return c.configz(ctx, pid, usualPort) }}
}

// configz returns /configz of the kubelet in a process. It takes the token: the API server does not
// grant that to a node's own identity.
func (c Client) configz(ctx context.Context, pid int, port int32) ([]byte, error) {
	if c.TokenFile == "" {
		return nil, ErrNoCredentials
	}
	ctx, cancel := context.WithTimeout(ctx, configzTimeout)
	defer cancel()
	return c.get(ctx, kubelet.Settings{PID: pid, Port: kubelet.Setting[int32]{Value: port}}, "/configz")
}
