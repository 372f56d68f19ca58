// Package nri connects plugins to the runtime's Node Resource Interface.
//
// It uses NRI's messages and connection multiplexer but not NRI's stub: if a stub's connection ends between registration
// and configuration, it waits for the latter for ever, with its lock held (NRI 0.12.3, pkg/stub: Start), and it takes
// socket and name from the environment.
package nri

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"

	"github.com/containerd/nri/pkg/api"
	"github.com/containerd/nri/pkg/net/multiplex"
	"github.com/containerd/nri/pkg/version"
	"github.com/containerd/ttrpc"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// serviceName is the ttrpc service of a plugin (NRI, pkg/api/api.proto).
const serviceName = "nri.pkg.api.v1alpha1.Plugin"

// Plugin is asked about each new container, for the life of one connection.
type Plugin struct {
	// Name and Index identify it; those with lower indices are called before it.
	Name, Index string
	// Configured, unless nil, learns the runtime's name and version.
	Configured func(*api.ConfigureRequest)
	// Synchronized gets the existing pods and containers. The last part completes the registration: containerd blocks the
	// creation of containers from before this call until it calls the plugin for them (internal/cri/server: BlockPluginSync).
	Synchronized func(*api.SynchronizeRequest)
	// Create fails the container with an error, but not with a panic. The runtime drops a plugin that takes 2 s.
	Create func(*api.CreateContainerRequest) (*api.CreateContainerResponse, error)
	Log    *zap.Logger
}

// Serve registers the plugin over a connection, and returns why that has ended, at the latest when ctx does.
func (p Plugin) Serve(ctx context.Context, conn net.Conn) error {
	mux := multiplex.Multiplex(conn)
	listener, err := mux.Listen(multiplex.PluginServiceConn)
	if err != nil {
		return errors.Join(fmt.Errorf("share the connection to NRI: %w", err), mux.Close())
	}
	outward, err := mux.Open(multiplex.RuntimeServiceConn)
	if err != nil {
		return errors.Join(fmt.Errorf("share the connection to NRI: %w", err), mux.Close())
	}
	server, err := ttrpc.NewServer()
	if err != nil {
		return errors.Join(fmt.Errorf("serve NRI: %w", err), mux.Close())
	}
	registered, closed := make(chan struct{}), make(chan struct{})
	server.RegisterService(serviceName, p.service(sync.OnceFunc(func() { close(registered) })))
	var served sync.WaitGroup
	served.Go(func() {
		_ = server.Serve(context.WithoutCancel(ctx), listener) //nolint:errcheck // ends with the connection or Close
	})
	client := ttrpc.NewClient(outward, ttrpc.WithOnClose(func() { close(closed) }))
	defer func() {
		// Their errors don't matter: the connection is finished.
		_, _ = client.Close(), server.Close() //nolint:errcheck // see above
		_, _ = listener.Close(), mux.Close()  //nolint:errcheck // see above
		served.Wait()
	}()

	// Configuration and synchronization are part of the registration; if they
	// take longer, something is wrong at the other end.
	begin, cancel := context.WithTimeout(ctx, api.DefaultPluginRegistrationTimeout)
	defer cancel()
	if _, err := api.NewRuntimeClient(client).RegisterPlugin(begin, &api.RegisterPluginRequest{
		PluginName: p.Name, PluginIdx: p.Index, NRIVersion: version.GetFromBuildInfo(),
	}); err != nil {
		return fmt.Errorf("register with NRI: %w", err)
	}
	select {
	case <-registered:
	case <-closed:
		return errors.New("containerd closed the connection before the plugin was registered; its log says why")
	case <-begin.Done():
		return fmt.Errorf("wait to be registered with NRI: %w", begin.Err())
	}
	select {
	case <-closed:
		return errors.New("the connection to NRI ended; containerd stopped, or found the plugin too slow")
	case <-ctx.Done():
		return ctx.Err()
	}
}

// service are the methods that the runtime may call. ttrpc answers all others with Unimplemented, and the runtime calls
// them only for plugins that requested them.
func (p Plugin) service(registered func()) *ttrpc.ServiceDesc {
	return &ttrpc.ServiceDesc{Methods: map[string]ttrpc.Method{
		"Configure": method(p.Log, func(r *api.ConfigureRequest) (*api.ConfigureResponse, error) {
			if p.Configured != nil {
				p.Configured(r)
			}
			var events api.EventMask
			events.Set(api.Event_CREATE_CONTAINER)
			return &api.ConfigureResponse{Events: int32(events)}, nil
		}, nil),
		"Synchronize": method(p.Log, func(r *api.SynchronizeRequest) (*api.SynchronizeResponse, error) {
			if p.Synchronized(r); !r.GetMore() {
				registered()
			}
			return &api.SynchronizeResponse{More: r.GetMore()}, nil
		}, nil),
		"CreateContainer": method(p.Log, p.Create, &api.CreateContainerResponse{}),
		"Shutdown": method(p.Log, func(*api.Empty) (*api.Empty, error) {
			return &api.Empty{}, nil // the end of the connection follows
		}, nil),
	}}
}

// method turns a function into a ttrpc method. A panic ends only the call, with
// broken as the answer, or with an error if that is nil.
func method[Req, Resp any](log *zap.Logger, fn func(*Req) (*Resp, error), broken *Resp) ttrpc.Method {
	return func(_ context.Context, unmarshal func(any) error) (answer any, err error) {
		defer func() {
			if p := recover(); p != nil {
				log.Error("the NRI plugin broke on a request", zap.Any("panic", p), zap.Stack("stack"))
				if answer = broken; broken == nil {
					answer, err = nil, status.Errorf(codes.Internal, "cleave's NRI plugin broke: %v", p)
				}
			}
		}()
		req := new(Req)
		if err := unmarshal(req); err != nil {
			return nil, err
		}
		return fn(req)
	}
}
