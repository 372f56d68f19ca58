package checks

import (
	"context"
	"path/filepath"

	"google.golang.org/grpc"

	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/internal/api/inspect"
	"github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/internal/node/runtimes"
	"github.com/cleave-cri/cleave/internal/node/upstream"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/proxy/unixsock/inplace"
)

// checkRuntime checks that the runtime accepts connections, and answers on them.
func checkRuntime(socket string, conn grpc.ClientConnInterface) doctor.Check {
	accepts := unixsock.CheckAnswers(runtimeCheck, "the container runtime", socket, runtimeRemedy(socket), doctor.Fail)
	return doctor.Check{Name: accepts.Name, Run: func(ctx context.Context) doctor.Result {
		r := accepts.Run(ctx)
		if r.Level != doctor.Pass {
			return r
		}
		if err := upstream.Ping(ctx, conn); err != nil {
			return doctor.Failed(err.Error(), runtimes.At(socket).Log()+" may say why; a full disk is a common cause")
		}
		return r
	}}
}

// runtimeRemedy is the remedy if nothing answers on the runtime's socket. While cleave
// is down, that socket has its first name back.
func runtimeRemedy(path string) string {
	place := filepath.Join(filepath.Dir(path), "containerd.sock")
	if path == inplace.Behind(place) {
		if alive, err := unixsock.Alive(place); err == nil && alive {
			return "containerd has its name back, " + place + ": `systemctl start cleave.socket cleave.service` puts cleave in its place again"
		}
	}
	return "start it, or set runtime.endpoint"
}

// checkOwnSocket checks that cleave's socket accepts connections, and is not another program's.
func checkOwnSocket(socket, runtime string) doctor.Check {
	start := "`cleave install` shows how to install it; `cleave status` works without it"
	if obstacle := install.Obstacle("", runtime); obstacle != "" {
		start = "`cleave status` works without it. Since " + obstacle + ", use the Helm chart with --set proxy=false"
	}
	accepts := unixsock.CheckAnswers("cleave socket", "cleave", socket, start, doctor.Warn)
	return doctor.Check{Name: accepts.Name, Run: func(ctx context.Context) doctor.Result {
		if other := otherOwner(ctx, socket); other != "" {
			return doctor.Warned(socket+" belongs to "+other+", not to cleave", "give one of the two another socket; cleave's is set by listen.endpoint")
		}
		return accepts.Run(ctx)
	}}
}

// checkThrough calls the runtime through cleave's own socket.
func checkThrough(ctx context.Context, socket string) doctor.Result {
	conn, err := upstream.Connect(socket, upstream.Plain(socket))
	if err != nil {
		return doctor.Failed(err.Error(), "start `cleave serve`")
	}
	s := inspect.RuntimeStatus(ctx, conn, socket)
	if err := conn.Close(); err != nil {
		return doctor.Failed(err.Error(), "start `cleave serve`")
	}
	if s.Error != "" {
		return doctor.Warned("the runtime does not answer through cleave: "+s.Error, "start `cleave serve` and the runtime")
	}
	return doctor.Passed("%s %s answers through cleave", s.Name, s.Version)
}

// judgePlace checks whether callers of the runtime's socket reach cleave.
func judgePlace(s view.PlaceStatus) doctor.Result {
	past := s.Callers()
	switch {
	case s.Problem != "":
		return doctor.Failed("new clients of "+s.Socket+" bypass cleave: "+s.Problem, "`systemctl restart cleave.socket cleave.service`")
	case past != "":
		return doctor.Warned("clients that bypass cleave: "+past, view.RestartCallers)
	case s.PastUnknown != "":
		return doctor.Warned("can't list the clients that bypass cleave: "+s.PastUnknown, "check that the call count in `cleave status` grows")
	case !s.Taken:
		return doctor.Warned("the runtime has made no socket at "+s.Socket, "start it")
	}
	return doctor.Passed("clients of %s reach cleave", s.Socket)
}
