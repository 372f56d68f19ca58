package install

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/internal/node/upstream"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// podTimeout bounds one start of a pod, with the pull of its sandbox image, and its removal.
const podTimeout = time.Minute

// withPodCheck adds the step that starts a pod through a socket. It comes last, but before the old copies of a move are deleted:
// its failure rolls all others back.
func withPodCheck(steps []transaction.Step, socket string) []transaction.Step {
	at := slices.IndexFunc(steps, func(s transaction.Step) bool {
		return len(s.Do) > 0 && s.Do[0].Verb == install.VerbDisks && s.Do[0].Args[0] == install.DisksFree
	})
	if at < 0 {
		at = len(steps)
	}
	check := transaction.Action{Verb: install.VerbCheck, Args: []string{install.CheckPod, socket}}
	return slices.Insert(steps, at, transaction.Step{Title: "check that a pod starts", Do: []transaction.Action{check}})
}

func (n node) checkPod(ctx context.Context, socket string) error {
	err := until(ctx, checkTimeout, func(ctx context.Context) error { return startPod(ctx, socket) })
	if n.noPod != nil && ctx.Err() == nil {
		*n.noPod = err
		return nil
	}
	return err
}

// withoutInsistingOnAPod runs an uninstall that is not rolled back if no pod starts at its end. That is still an error.
func (i *Installer) withoutInsistingOnAPod(ctx context.Context, uninstall func() error) error {
	var noPod error
	i.node.noPod = &noPod
	defer func() { i.node.noPod = nil }()
	if err := uninstall(); err != nil {
		return err
	}
	if noPod != nil {
		noPod = fmt.Errorf("cleave is uninstalled, but no pod starts: %w\nSee `journalctl -u containerd`", noPod)
	}
	return errors.Join(noPod, endDiversion(ctx))
}

// Uninstall executes a plan of [Installer.UninstallPlan]. If pods start before it and not afterwards, it is rolled back. A node
// that starts none in any case can still get rid of cleave.
func (i *Installer) Uninstall(ctx context.Context, p install.Plan) error {
	if startPod(ctx, i.cfg.Runtime.Endpoint.Path()) != nil {
		return i.withoutInsistingOnAPod(ctx, func() error { return i.Run(ctx, p) })
	}
	if err := i.Run(ctx, p); err != nil {
		return err
	}
	return endDiversion(ctx)
}

// startPod starts an empty pod on the node's network through a socket, and removes it. A start that has begun is not interrupted:
// containerd would keep its snapshots, and a rollback could not take them away.
func startPod(ctx context.Context, socket string) (err error) {
	if err := ctx.Err(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), podTimeout)
	defer cancel()
	conn, err := upstream.Connect(socket, upstream.Plain(socket))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	runtime := runtimeapi.NewRuntimeServiceClient(conn)
	for _, parent := range cgroupParents(ctx, runtime) {
		if err = startPodIn(ctx, runtime, parent); err == nil {
			break
		}
	}
	return err
}

// cgroupParents are those to try. containerd 1.7 does not say which cgroup driver it has.
func cgroupParents(ctx context.Context, runtime runtimeapi.RuntimeServiceClient) []string {
	const forSystemd, forCgroupfs = "/system.slice", ""
	answer, err := runtime.RuntimeConfig(ctx, &runtimeapi.RuntimeConfigRequest{})
	switch {
	case err != nil || answer.GetLinux() == nil:
		return []string{forCgroupfs, forSystemd}
	case answer.GetLinux().GetCgroupDriver() == runtimeapi.CgroupDriver_SYSTEMD:
		return []string{forSystemd}
	}
	return []string{forCgroupfs}
}

func startPodIn(ctx context.Context, runtime runtimeapi.RuntimeServiceClient, cgroupParent string) error {
	linux := &runtimeapi.LinuxPodSandboxConfig{CgroupParent: cgroupParent, SecurityContext: &runtimeapi.LinuxSandboxSecurityContext{
		NamespaceOptions: &runtimeapi.NamespaceOption{Network: runtimeapi.NamespaceMode_NODE},
	}}
	pod, err := runtime.RunPodSandbox(ctx, &runtimeapi.RunPodSandboxRequest{Config: &runtimeapi.PodSandboxConfig{
		Metadata: &runtimeapi.PodSandboxMetadata{Name: "cleave-check", Namespace: "kube-system", Uid: strings.ToLower(rand.Text())}, Linux: linux,
	}})
	if err != nil {
		return err
	}
	// Errors don't count: the kubelet removes pods that it does not know, and may be quicker.
	removing, stop := context.WithTimeout(context.WithoutCancel(ctx), podTimeout)
	defer stop()
	_, _ = runtime.RemovePodSandbox(removing, &runtimeapi.RemovePodSandboxRequest{PodSandboxId: pod.GetPodSandboxId()}) //nolint:errcheck // see above
	return nil
}
