package kubeletwait

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/proxy"
)

// What is available of 100 GiB, with a threshold at 10.
const plenty, little = 50 << 30, 5 << 30

// rig is a gate in a proxy, beside the controller's loop. The test is the kubelet. The node has one
// unused image, whose deletion ends a shortage and takes until deleted is closed.
type rig struct {
	t      *testing.T
	gate   *Gate
	loop   *evict.Loop
	client runtimeapi.ImageServiceClient

	kubelet                     atomic.Pointer[kubelet.Settings]
	available                   atomic.Uint64
	scarce, deleting, noGarbage atomic.Bool
	// polls and headrooms count the gate's measurements.
	polls, headrooms atomic.Int32
	// While statfs or observing is locked, the gate's or the loop's measurements hang.
	statfs, observing sync.RWMutex
	deleted           chan struct{}
	outcomes          chan Outcome
}

// newRig returns a calm node whose kubelet has made its first call.
func newRig(t *testing.T) *rig {
	t.Helper()
	r := &rig{t: t, deleted: make(chan struct{}), outcomes: make(chan Outcome, 100)}
	r.available.Store(plenty)
	settings := &kubelet.Settings{PID: os.Getpid()}
	settings.EvictionPressureTransition.Value = 5 * time.Minute
	r.kubelet.Store(settings)
	dir, err := os.MkdirTemp("", "wait") // a socket's path has to be short
	r.check(err)
	t.Cleanup(func() { r.check(os.RemoveAll(dir)) })
	pause := evict.NewPause(dir, func(evict.PauseState) {}, zap.NewNop())
	pause.Mark("")
	r.loop = evict.NewLoop(evict.Parts{Node: r, Reclaimer: r, Memory: r, Pause: pause, Report: func(control.Report) {}, Log: zap.NewNop()})
	r.gate = New(Parts{
		Kubelet: r.kubelet.Load, Relief: r.loop.Relief, Ended: func(o Outcome) { r.outcomes <- o },
		Poll: func() (*engine.Summary, error) {
			r.polls.Add(1)
			r.statfs.RLock()
			defer r.statfs.RUnlock()
			return r.summary(), nil
		},
		Headroom: func() error {
			if r.headrooms.Add(1); r.scarce.Load() {
				return errors.New("memory is low")
			}
			return nil
		},
	})
	listen := func(name string) *net.UnixListener {
		l, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(dir, name)})
		r.check(err)
		return l
	}
	front, back := listen("front"), listen("back")
	cfg := proxy.Config{Upstream: back.Addr().String()}
	r.gate.Configure(&cfg)
	server, runtime := proxy.New(cfg), grpc.NewServer()
	runtimeapi.RegisterImageServiceServer(runtime, images{})
	conn, err := grpc.NewClient("unix://"+front.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	r.check(err)
	ctx := t.Context()
	r.client = runtimeapi.NewImageServiceClient(conn)
	var running sync.WaitGroup
	running.Go(func() { r.loop.Run(ctx) })
	running.Go(func() { r.check(server.Serve(front)) })
	running.Go(func() { r.check(runtime.Serve(back)) })
	t.Cleanup(func() {
		r.check(errors.Join(conn.Close(), server.Drain(context.WithoutCancel(ctx))))
		runtime.Stop()
		running.Wait()
	})
	r.until("the first pass", func() bool { return r.loop.Status().Pass != nil })
	r.passes()
	return r
}

type images struct {
	runtimeapi.UnimplementedImageServiceServer
}

func (images) ImageFsInfo(context.Context, *runtimeapi.ImageFsInfoRequest) (*runtimeapi.ImageFsInfoResponse, error) {
	return &runtimeapi.ImageFsInfoResponse{}, nil
}

func (r *rig) check(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Error(err)
	}
}

func (r *rig) until(what string, done func() bool) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), 30*time.Second)
	defer cancel()
	for !done() {
		if !wait.For(ctx, 5*time.Millisecond, nil) {
			r.t.Fatalf("waited in vain for %s; counted %+v", what, r.gate.Counts())
		}
	}
}

// fill makes the disk short, and returns when the controller is deleting.
func (r *rig) fill() {
	r.t.Helper()
	r.available.Store(little)
	r.until("the deletion", r.deleting.Load)
}

// free ends the deletion.
func (r *rig) free() {
	r.available.Store(plenty)
	close(r.deleted)
}

func (r *rig) call(ctx context.Context) <-chan error {
	answer := make(chan error, 1)
	go func() {
		_, err := r.client.ImageFsInfo(ctx, &runtimeapi.ImageFsInfoRequest{})
		answer <- err
	}()
	return answer
}

// waits makes a call that has to wait.
func (r *rig) waits(ctx context.Context) <-chan error {
	r.t.Helper()
	before, answer := r.gate.Counts().Waiting, r.call(ctx)
	r.until("the call to wait", func() bool { return r.gate.Counts().Waiting > before })
	return answer
}

// passes makes a call that must neither wait nor fail.
func (r *rig) passes() {
	r.t.Helper()
	if err := <-r.call(r.t.Context()); err != nil || len(r.outcomes) > 0 {
		r.t.Fatalf("the call did not simply pass: %v; counted %s", err, r.gate.Counts())
	}
}

// ends checks the end of a call that was counted.
func (r *rig) ends(answer <-chan error, code codes.Code, result control.Answer) Outcome {
	r.t.Helper()
	if err := <-answer; status.Code(err) != code {
		r.t.Fatalf("the call ended with %v, want %s; counted %s", err, code, r.gate.Counts())
	}
	r.until("the outcome", func() bool { return len(r.outcomes) > 0 })
	o := <-r.outcomes
	if o.Result != result {
		r.t.Fatalf("%s, want %s", o.Event().Text, result)
	}
	return o
}

func (r *rig) summary() *engine.Summary {
	fs := &engine.FSStats{Time: time.Now(), AvailableBytes: new(r.available.Load()), CapacityBytes: new(uint64(100 << 30))}
	return &engine.Summary{NodeFS: fs, ImageFS: fs, ContainerFS: fs}
}

func (r *rig) Poll() (*engine.Summary, error) { return r.summary(), nil }

func (r *rig) Observe() (o node.Observation) {
	r.observing.RLock()
	defer r.observing.RUnlock()
	o.Input = engine.Input{Now: time.Now(), Layout: &engine.Detected{}, Summary: r.summary()}
	o.Config = engine.Config{Thresholds: []engine.Threshold{{Signal: engine.NodeFSAvailable, Value: engine.Value{Share: 0.1}}}, Options: engine.Cleave()}
	o.Images = garbage.ImagePolicy{HighPercent: 100}
	return o
}

func (r *rig) Plan(_ context.Context, t control.Target) (record.Step, error) {
	if t.Kind != engine.UnusedImages || t.Urgency == control.Routine || r.available.Load() == plenty || r.noGarbage.Load() {
		return record.Step{}, nil
	}
	return record.Step{Kind: t.Kind, Items: []record.Item{{ID: "image", ExpectedBytes: new(int64(plenty - little))}}}, nil
}

// Run ignores a pause, like a deletion that hangs.
func (r *rig) Run(_ context.Context, _ control.Target, step record.Step) (record.Step, error) {
	r.deleting.Store(true)
	select {
	case <-r.deleted:
		step.Items[0].ActualBytes = step.Items[0].ExpectedBytes
	case <-r.t.Context().Done():
	}
	return step, nil
}

func (*rig) Restore() control.Saved { return control.Saved{} }

func (*rig) Keep(control.Saved) {}
