package daemon

import (
	"fmt"
	"path/filepath"
	"slices"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/proxy/unixsock/inplace"
)

// openPlace prepares taking the runtime's place. This needs a socket that the service
// manager keeps: with a socket of this process, a kill would leave callers with a path
// that leads nowhere.
func (a *agent) openPlace() error {
	place := a.opt.InPlaceOf
	if place == "" || a.opt.Passthrough {
		return nil
	}
	if want := inplace.Behind(place); a.cfg.Runtime.Endpoint.Path() != want {
		return fmt.Errorf("take the place of %s: runtime.endpoint has to be %s, and is %s", place, want, a.cfg.Runtime.Endpoint)
	}
	if !a.listen.activated {
		a.log.Warn("callers bypass cleave: its place is taken only with a socket of the service manager's, which outlasts this process; start cleave.socket, then cleave.service",
			zap.String("socket", place))
		return nil
	}
	a.place = inplace.NewRedirector(inplace.Names{Place: place, Own: a.listen.path}, a.log.Named("place"))
	return nil
}

func placeStatus(k *inplace.Redirector) *view.PlaceStatus {
	state := k.State()
	s := &view.PlaceStatus{Socket: k.Names().Place, Taken: state.Taken, Problem: state.Problem}
	callers, err := unixsock.Callers(inplace.Behind(s.Socket))
	if err != nil && state.Taken {
		s.PastUnknown = err.Error()
	}
	// cleave's other processes call the runtime directly.
	s.Past = slices.DeleteFunc(callers, func(c unixsock.Caller) bool { return c.Name == "cleave" })
	return s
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
