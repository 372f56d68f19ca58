package reclaim

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"cmp"

	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/reclaim/hostfiles"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// logGarbage lists the rotated logs that nothing has open. It needs no runtime.
func (r *Reclaimer) logGarbage(context.Context) (out []Garbage, _ error) {
	root, err := openLogs(r.Logs.Dir())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer root.close()
	pods, err := root.names(".")
	for _, pod := range slices.DeleteFunc(pods, func(name string) bool { return !podDir.MatchString(name) }) {
		for _, f := range root.rotated(pod) {
			path, figure := r.logFigure(f)
			out = append(out, Garbage{
				Kind: RotatedLogs, ID: path, Name: path, Since: f.WrittenAt, Files: map[string]inventory.Figure{path: figure},
				remove: func(ctx context.Context) error { return r.Logs.removeRotated(ctx, f) },
			})
		}
	}
	return out, cmp.Or(err, root.unchecked)
}

func (ls *Logs) removeRotated(ctx context.Context, f garbage.LogFile) error {
	root, err := openLogs(ls.Dir())
	if err != nil {
		return err
	}
	defer root.close()
	checked, err := ls.examine(ctx, root, record.Step{Logs: &record.LogChoice{Rotated: []garbage.LogFile{f}}}, record.Item{ID: f.Path})
	if err != nil {
		return kept(err)
	}
	return checked.delete(ctx)
}

// logFigure is the whole path of a pod's log, and its usage.
func (r *Reclaimer) logFigure(f garbage.LogFile) (string, inventory.Figure) {
	on, _ := r.Node.FilesystemOf(r.Logs.Dir()) //nolint:errcheck // then it counts for no disk
	return filepath.Join(r.Logs.Dir(), f.Path), inventory.Figure{Filesystem: on.Device.String(), Bytes: f.Bytes, Inodes: 1}
}

// hostGarbage lists the host's archived journals, rotated logs and core dumps on the node's disks. It needs no runtime.
func (r *Reclaimer) hostGarbage(ctx context.Context) (out []Garbage, problem error) {
	scopes, err := r.HostScopes()
	kinds := map[hostfiles.Class]Kind{hostfiles.Journal: Journals, hostfiles.RotatedLog: HostLogs, hostfiles.CoreDump: CoreDumps}
	for _, scope := range scopes {
		for _, class := range []hostfiles.Class{hostfiles.Journal, hostfiles.RotatedLog, hostfiles.CoreDump} {
			files, unchecked := scope.FindUsual(ctx, "/var", class)
			if problem = cmp.Or(problem, unchecked); len(files) == hostfiles.MostFiles {
				problem = fmt.Errorf("only the oldest %d %s are listed; run it again for more", len(files), kinds[class])
			}
			for _, f := range files {
				out = append(out, hostFile(scope, kinds[class], f))
			}
		}
	}
	return out, errors.Join(err, problem)
}

func hostFile(scope hostfiles.Scope, kind Kind, f hostfiles.File) Garbage {
	return Garbage{
		Kind: kind, ID: f.Path, Name: f.Path, Since: f.WrittenAt(),
		Files: map[string]inventory.Figure{f.Path: {Filesystem: scope.Device.String(), Bytes: f.Bytes(), Inodes: 1}},
		remove: func(context.Context) error {
			err := scope.Remove(f)
			if errors.Is(err, hostfiles.ErrChanged) {
				return kept(err)
			}
			return err
		},
	}
}
