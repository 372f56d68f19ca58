package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/history"
	nodestate "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
)

// benchHistory writes a day of history for two disks with 500 pods. The disks grow all the time,
// so each sample is written to all rings.
func benchHistory(dir string) error {
	const day, pods = 24 * time.Hour, 500
	w, _, err := history.Open(dir)
	if err != nil {
		return err
	}
	s := view.Status{Kubelet: &view.KubeletStatus{PID: 1, Thresholds: nodestate.DefaultThresholds()}}
	for i, role := range []fsstats.Role{fsstats.NodeFS, fsstats.ImageFS} {
		f := fsstats.Filesystem{Device: fsstats.Device{Major: 8, Minor: uint32(i)}, CapacityBytes: 1 << 40}
		s.Filesystems = append(s.Filesystems, view.FilesystemStatus{Filesystem: f, Roles: []fsstats.Role{role}})
		for p := range uint64(pods) {
			s.Holders = append(s.Holders, nodestate.Holder{Namespace: "shop", Name: fmt.Sprintf("worker-%x", p*2654435761), Device: f.Device.String(), Bytes: p * 2654435761 % (1 << 30), Inodes: p})
		}
	}
	now, began := time.Now(), cpuTime()
	for at := now.Add(-day); at.Before(now) && err == nil; at = at.Add(history.Step) {
		for i := range s.Filesystems {
			s.Filesystems[i].UsedBytes += 1 << 20
		}
		err = w.Add(s.Samples(at))
	}
	took := cpuTime() - began
	info, statErr := os.Stat(filepath.Join(dir, history.FileName))
	if err := errors.Join(err, statErr, w.Close()); err != nil {
		return err
	}
	report("history.core_percent", 100*took.Seconds()/day.Seconds(), "% of one core")
	report("history.file_mib", float64(info.Size())/(1<<20), "MiB")
	began = cpuTime()
	if _, err := history.Read(dir, now.Add(-day), now); err != nil {
		return err
	}
	report("history.read_day_ms", (cpuTime()-began).Seconds()*1000, "ms")
	return nil
}
