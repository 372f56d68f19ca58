package install

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
)

// addSockets adds how the kubelet reaches cleave: by another endpoint, because containerd moves to another socket, or because
// the two sockets exchange their names.
func (i *Installer) addSockets(ctx context.Context, o Options, w wanted, has present, wish *install.Wish) (err error) {
	if has.place != nil {
		takePlace(*has.place, i.cfg.Listen.Endpoint.Path(), wish)
		return nil
	}
	if w.redirect && !has.installed {
		fixed, err := i.findFixed(ctx)
		if err != nil {
			return err
		}
		if fixed != nil {
			return i.fixed(w, *fixed, wish)
		}
	}
	if i.cfg.Mode != config.ModeObserve {
		if wish.Kubelet, wish.Setting.PodLogs, err = i.kubelet(ctx, i.cfg, has); err != nil {
			return err
		}
	}
	switch r := has.redirect; {
	case r != nil:
		wish.Redirect, wish.Runtime = r, r.To
		wish.Setting.Listen, wish.Setting.FolderMode = r.From, has.socketFolderMode()
	case w.redirect:
		return i.redirect(ctx, o, wish)
	}
	return nil
}

// takePlace has cleave's socket own exchange its name with the runtime's.
func takePlace(place install.Place, own string, wish *install.Wish) {
	wish.Place = &place
	wish.Runtime = place.Socket // a pass-through runs beside the runtime, which has its own name back then
	s := &wish.Setting
	s.Listen, s.Place, s.Behind, s.Program = own, place.Socket, place.Behind, wish.Executable
	if s.KubeletDir != "" {
		s.KubeletDir = cmp.Or(place.NodeFS, s.KubeletDir)
	}
}

// redirect plans how cleave takes containerd's place.
func (i *Installer) redirect(ctx context.Context, o Options, w *install.Wish) error {
	r, plan, err := ctdconfig.ExamineRedirect(ctx, o.Containerd, ctdconfig.RedirectBeside(o.Containerd.MainFile))
	if err == nil {
		err = plan.Err()
	}
	if err != nil {
		return err
	}
	if socket := i.cfg.Runtime.Endpoint.Path(); endpoint.Socket(socket) != endpoint.Socket(r.From) {
		return fmt.Errorf("containerd listens on %s, but runtime.endpoint in cleave's configuration is %s: set both to the same socket", r.From, socket)
	}
	if k := w.Kubelet; k.Service != "" && endpoint.Socket(k.Endpoint) != endpoint.Socket(r.From) {
		return fmt.Errorf("the kubelet is configured for %s (%s), so it would not reach cleave on %s: change its endpoint first, or leave --redirect out", k.Endpoint, k.Shape, r.From)
	}
	moved := i.cfg
	moved.Listen.Endpoint, moved.Runtime.Endpoint = config.Endpoint(r.From), config.Endpoint(r.To)
	if err := moved.Validate(); err != nil {
		return fmt.Errorf("the resulting configuration is invalid: %w", err)
	}
	var stranded []string
	if i.offline == nil {
		stranded, err = strandedShims("/proc", r)
	}
	if err != nil {
		return fmt.Errorf("could not check whether containerd would lose events of running containers: %w. Nothing was changed", err)
	}
	if len(stranded) > 0 {
		return fmt.Errorf("after the move containerd would not notice when some containers exit. Their shims report to a socket that it would not listen on:\n  %s\n"+
			"Nothing was changed. Drain the node (kubectl drain --ignore-daemonsets), remove the pods that are left (crictl rmp -fa), then try again",
			strings.Join(stranded, "\n  "))
	}
	w.Redirect = &install.Redirect{From: r.From, To: r.To, Path: plan.Path, DropIn: plan.Content}
	w.Runtime, w.Setting.Listen, w.Setting.FolderMode = r.To, r.From, folderMode(filepath.Dir(r.From))
	w.Notes = append(w.Notes, plan.Notes...)
	w.Notes = append(w.Notes, "to reach containerd directly, use "+r.To)
	return nil
}

// folderMode is the mode of a folder as systemd expects it; empty if it does not exist.
func folderMode(path string) string {
	info, err := os.Stat(path)
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%04o", info.Mode().Perm())
}
