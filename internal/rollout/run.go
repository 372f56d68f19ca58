package rollout

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/kube/lease"
)

// eventEvery is how often an event is repeated while a node needs attention. The API server keeps one for an hour.
const eventEvery = 45 * time.Minute

// Options are the arguments of the container.
type Options struct {
	// Node is this node's name, Namespace that of the leases.
	Node, Namespace string
	// Leases is how many there should be; with 0 none is created.
	Leases int
	// Config is the path of the configuration for the node.
	Config string
	Spec   Spec
	// State is the file for the node's state, which the gateway reads. Without one the container ends after its attempt.
	State string
	// Pod and UID identify this pod, for events.
	Pod, UID string
}

// Run brings the node to the wanted version. With [Options.State] it keeps it there until ctx ends.
func Run(ctx context.Context, out io.Writer, o Options) error {
	p, err := o.pod(ctx, out, Dir, systemdSocket)
	if err != nil {
		return err
	}
	if o.State == "" {
		return p.once(ctx)
	}
	if !o.Spec.Uninstall {
		p.check = func(ctx context.Context) error { return gateway.Installed(ctx, gateway.DefaultSocket) }
	}
	if err := p.stay(ctx); ctx.Err() == nil {
		p.report(ctx, gateway.Rollout{State: gateway.Blocked, Message: err.Error()})
		return err
	}
	return nil
}

// pod connects to the API server. dir and socket are where this container sees the node's [Dir] and systemdSocket.
func (o Options) pod(ctx context.Context, out io.Writer, dir, socket string) (pod, error) {
	cfg, err := rest.InClusterConfig()
	if err != nil {
		return pod{}, fmt.Errorf("find this pod's service account: %w; this command is for the Helm chart", err)
	}
	api, err := lease.REST(cfg)
	if err != nil {
		return pod{}, err
	}
	r := &reporter{Options: o, dir: dir, out: out, api: api}
	wanted, err := o.version()
	if err != nil {
		r.report(ctx, gateway.Rollout{State: gateway.Failed, Message: err.Error()})
		return pod{}, err
	}
	p := pod{
		dir: dir, node: o.Node, leases: lease.Leases{API: api, Namespace: o.Namespace, Count: o.Leases}, wanted: o.version, sum: wanted.sum(), report: r.report,
		uninstall: o.Spec.Uninstall,
		room: func(ctx context.Context, configuration []byte, rollback bool) error {
			err := askForRoom(ctx, socket, configuration, o.Spec.Uninstall, rollback, roomWithin)
			if errors.Is(err, errUnchecked) { // a refusal could last forever, and Apply checks too
				fmt.Fprintln(out, err)
				return nil
			}
			return err
		},
		change: func(ctx context.Context) error {
			return withToken(ctx, cfg.BearerTokenFile, dir, func(ctx context.Context) error { return startUnit(ctx, socket) })
		},
	}
	clear(wanted)
	debug.FreeOSMemory()
	return p, nil
}

func (o Options) version() (version, error) {
	if _, err := config.Load(o.Config); err != nil {
		return nil, fmt.Errorf("the chart's values make an invalid configuration, and the node is unchanged: %w", err)
	}
	configuration, errConfig := os.ReadFile(o.Config)
	program, errProgram := os.ReadFile(ownProgram)
	if err := errors.Join(errConfig, errProgram); err != nil {
		return nil, err
	}
	return newVersion(program, configuration, o.Spec)
}

// withToken lends the node the pod's token for a change. [Apply] removes it too, since the pod may be gone by then.
func withToken(ctx context.Context, file, dir string, change func(context.Context) error) error {
	token, err := os.ReadFile(file)
	if err == nil {
		err = writeFile(filepath.Join(dir, tokenFile), token, 0o600)
	}
	if err != nil {
		return err
	}
	err = change(ctx)
	if ctx.Err() == nil {
		_ = os.Remove(filepath.Join(dir, tokenFile)) //nolint:errcheck // it expires
	}
	return err
}

// reporter tells the node's state to the log, the gateway and the pod's events.
type reporter struct {
	Options
	// dir is where this container sees the node's [Dir].
	dir string
	out io.Writer
	api rest.Interface

	last    gateway.Rollout
	eventAt time.Time
}

func (r *reporter) report(ctx context.Context, s gateway.Rollout) {
	if ctx.Err() != nil {
		return
	}
	s.NoDaemon = r.Spec.Uninstall || s.State != gateway.Unmanaged && !hasVersion(r.dir, current)
	if s != r.last {
		r.last, r.eventAt = s, time.Time{}
		fmt.Fprintf(r.out, "%s: %s\n", s.State, s.Message)
		if text, err := json.Marshal(s); err == nil && r.State != "" {
			if err := writeFile(r.State, text, 0o644); err != nil {
				fmt.Fprintln(r.out, "the pod's readiness is not up to date:", err)
			}
		}
	}
	waits := s.State == gateway.Queued || s.State == gateway.Stopped || s.State == gateway.Changing
	if due := r.eventAt.IsZero() || s.State != gateway.Done && s.State != gateway.Unmanaged && time.Since(r.eventAt) > eventEvery; due && !waits && r.Pod != "" && r.event(ctx, s) == nil {
		r.eventAt = time.Now()
	}
}

func (r *reporter) event(ctx context.Context, s gateway.Rollout) error {
	e := corev1.Event{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Event"}, ObjectMeta: metav1.ObjectMeta{GenerateName: r.Pod + "."},
		InvolvedObject: corev1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: r.Namespace, Name: r.Pod, UID: types.UID(r.UID)},
		Source:         corev1.EventSource{Component: gateway.EventSource, Host: r.Node}, FirstTimestamp: metav1.Now(), LastTimestamp: metav1.Now(), Count: 1,
		Type: corev1.EventTypeWarning, Reason: string(s.State), Message: fmt.Sprintf("%.2000s", s.Message),
	}
	if s.State == gateway.Done || s.State == gateway.Unmanaged {
		e.Type = corev1.EventTypeNormal
	}
	body, err := json.Marshal(e)
	if err != nil {
		return err
	}
	return r.api.Post().AbsPath("/api/v1/namespaces", r.Namespace, "events").SetHeader("Content-Type", "application/json").Body(body).Timeout(10 * time.Second).Do(ctx).Error()
}
