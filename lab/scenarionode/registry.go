package scenarionode

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"

	"encoding/json"

	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/scenario"
)

// registryEnv is containerd's folder of hosts.toml files, for the process that is the registry of a kept lab.
const registryEnv = "CLEAVE_LAB_REGISTRY"

// push puts an image of a scenario into a registry.
func push(ctx context.Context, to *image.Registry, spec *scenario.Image) error {
	var layers []image.Layer
	for _, l := range spec.Layers {
		// Its size counts twice: unpacked, and as a blob.
		layers = append(layers, image.Layer{Name: l.Name, Bytes: l.Bytes / 2, Files: l.Inodes})
	}
	built, err := image.Payload(spec.Name, layers)
	if err != nil {
		return err
	}
	_, err = to.Push(ctx, Reference(spec.Name), built)
	return err
}

// keepRegistry has another process serve the scenario's images, since the node's registry ends with this one. Without it
// none of them could be pulled again, and `cleave prune` would keep them.
func (n *Node) keepRegistry(ctx context.Context) error {
	images, err := json.Marshal(n.Scenario.Images)
	if err != nil {
		return err
	}
	cmd := exec.Command("/proc/self/exe") // it outlives ctx
	cmd.Args, cmd.Env = []string{"registry"}, append(n.run.Env(), registryEnv+"="+n.HostsDir())
	cmd.Stdin, cmd.SysProcAttr = bytes.NewReader(images), &syscall.SysProcAttr{Setpgid: true}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = cmd.Process.Kill() })() //nolint:errcheck // it may have ended
	// It ends with the lab's other processes. An empty line says that it serves.
	if problem, err := bufio.NewReader(out).ReadString('\n'); problem != "\n" {
		return errors.Join(fmt.Errorf("start the registry of the kept lab: %s", problem), err, cmd.Wait())
	}
	return nil
}

// serveRegistry is that process. It returns only with an error.
func serveRegistry(ctx context.Context, hosts string) error {
	var images []scenario.Image
	if err := json.NewDecoder(os.Stdin).Decode(&images); err != nil {
		return err
	}
	r, err := image.Serve(ctx)
	for i := 0; i < len(images) && err == nil; i++ {
		err = push(ctx, r, &images[i])
	}
	if err == nil {
		err = r.WriteHosts(hosts)
	}
	if err != nil {
		return err
	}
	fmt.Fprintln(os.Stdout)
	<-ctx.Done()
	return ctx.Err()
}
