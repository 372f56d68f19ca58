package crio

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
)

// toldName is the file with the answer to the kubelet, beside the control socket.
const toldName = "kubelet-told.json"

// Refusal says what is known against showing two disks to a kubelet; empty if nothing is.
func Refusal(ctx context.Context, k kubelet.Settings) string {
	return kubeletOf(Versioned(ctx, kubelet.Reader{}, k)).Refused
}

// ToldSplit returns nil if the running cleave has reported all disks to a kubelet.
func ToldSplit(cfg config.Config) error {
	told, err := readReported(filepath.Join(filepath.Dir(cfg.Control.Endpoint.Path()), toldName))
	switch {
	case err != nil:
		return err
	case told == nil:
		return errors.New("the kubelet has not asked cleave for its disks")
	case told.Unsplit != "":
		return errors.New("the kubelet was told of only one disk: " + told.Unsplit)
	case !told.Split:
		return errors.New("images and writable layers are on one disk")
	}
	return nil
}
