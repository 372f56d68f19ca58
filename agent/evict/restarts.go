package evict

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/agent/evict/input"
	"github.com/cleave-cri/cleave/agent/evict/loop"
	"github.com/cleave-cri/cleave/agent/evict/memory"
	"github.com/cleave-cri/cleave/agent/handover"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy/imagelock"
)

// openMemory opens the state that earlier processes saved for decisions, once this process is the
// only one that acts.
func (d *Evictor) openMemory() {
	m, err := memory.Open(d.cfg.StateDir, time.Now())
	if err != nil {
		d.log.Warn("opening the eviction state failed, it is lost with each restart", zap.Error(err))
		return
	}
	if note := m.Note(); note != "" {
		d.log.Warn("saved eviction state lost, no pod is evicted until it is known again", zap.String("reason", note))
	}
	d.memory.Store(m)
	d.writing.Go(func() {
		m.Run(d.acted, func(err error) {
			if err != nil {
				d.log.Warn("saving the eviction state failed", zap.Error(err))
				return
			}
			d.log.Info("saving the eviction state works again")
		})
	})
}

// closeMemory saves the state for the next process, which reads it once this one has released the
// flight recorder.
func (d *Evictor) closeMemory() {
	m := d.memory.Load()
	if m == nil {
		return
	}
	close(d.acted)
	d.writing.Wait()
	if err := m.Close(time.Now()); err != nil {
		d.log.Warn("saving the eviction state failed", zap.Error(err))
	}
}

// passOnTime is how long a successor may take to read which images calls have named.
const passOnTime = 5 * time.Second

// calls are what a process saw of calls until its last answer: which images they named. It saw all
// of them.
type calls struct {
	Mentions []imagelock.Mention `json:"mentions"`
}

// PassOn runs when a process ends; drained says that its last call was answered. The next process
// learns which images were named, so that it need not watch calls for a while first. A successor
// gets this through the pipe say; without one it is saved.
func (d *Evictor) PassOn(drained, succeeded bool, say *os.File) {
	if d.off.Load() != nil {
		if say != nil {
			_ = say.Close() //nolint:errcheck // nothing was written
		}
		return
	}
	all := drained && d.names.Blind() == nil
	var err error
	switch k := d.kubelet.Load(); {
	case succeeded && say != nil:
		if all {
			err = errors.Join(say.SetWriteDeadline(time.Now().Add(passOnTime)), json.NewEncoder(say).Encode(calls{d.names.Mentions()}))
		}
		err = errors.Join(err, say.Close())
	case !succeeded:
		err = d.saveImages(false)
		if all && err == nil && k != nil && (kubelet.Reader{}).Uses(*k, d.sockets) {
			err = memory.Last(d.cfg.StateDir, memory.Process{PID: k.PID, StartTicks: k.StartTicks}, time.Now())
		}
	}
	if err = errors.Join(err, d.images.Close()); err != nil {
		d.log.Warn("passing on which images are in use failed, the next process deletes none in its first minutes", zap.Error(err))
	}
}

// hearGrace is how long a process that ends still waits for its predecessor: after two handovers in
// a row it has to pass on what that one saw.
const hearGrace = 3 * time.Second

// Hear waits for the images that the predecessor's calls have named.
func (d *Evictor) Hear(ctx context.Context, said *os.File) {
	longer, cancel := kube.Outlast(ctx, hearGrace)
	defer cancel()
	text, err := handover.Hear(longer, said)
	if err != nil || len(text) == 0 {
		return // the predecessor did not know them, or died: this process watches calls for a while first
	}
	var c calls
	if err := json.Unmarshal(text, &c); err != nil {
		d.log.Warn("reading which images the old process's calls named failed", zap.Error(err))
		return
	}
	d.names.Restore(c.Mentions, true)
}

// trustCalls accepts the saved record of calls as complete once it is known that the kubelet called
// no other runtime meanwhile.
func (d *Evictor) trustCalls() {
	m, k := d.memory.Load(), d.kubelet.Load()
	if m == nil || k == nil || m.Kubelet() == nil || d.trusted.Load() {
		return
	}
	if *m.Kubelet() == (memory.Process{PID: k.PID, StartTicks: k.StartTicks}) && (kubelet.Reader{}).Uses(*k, d.sockets) {
		d.names.Restore(nil, true)
	}
	d.trusted.Store(true)
}

// since is the time from which the node is watched, by this process or its predecessors.
func (d *Evictor) since() time.Time {
	if m := d.memory.Load(); m != nil {
		return m.Since()
	}
	return d.began
}

// disks maps signals to the names of their filesystems.
func (d *Evictor) disks() map[engine.Signal]string {
	layout := d.node.State().Layout
	out := map[engine.Signal]string{}
	for _, signal := range []engine.Signal{
		engine.NodeFSAvailable, engine.NodeFSInodesFree, engine.ImageFSAvailable, engine.ImageFSInodesFree, engine.ContainerFSAvailable, engine.ContainerFSInodesFree,
	} {
		if place, ok := layout.Get(roleOf(signal)); ok && !place.Missing {
			out[signal] = place.Filesystem.ID()
		}
	}
	return out
}

// carried is for [loop.Parts.Restore].
func (d *Evictor) carried() loop.Carried {
	if m := d.memory.Load(); m != nil {
		return m.Carried(d.disks())
	}
	return loop.Carried{}
}

// keep is for [loop.Parts.Keep].
func (d *Evictor) keep(c loop.Carried) {
	d.state.Store(&c.State)
	if m := d.memory.Load(); m != nil {
		m.Keep(c, d.disks())
	}
}

// unsure is for [loop.Parts.Unsure].
func (d *Evictor) unsure(r record.Record) string {
	if why := d.incomplete(); why != "" {
		return why
	}
	// The decision is older than the reclaim that followed it. Only complete usage is attributed.
	if len(r.Input.Unattributed) == 0 {
		return "not all usage was measured when the pods were ranked"
	}
	return input.Unseen(r, d.since())
}

// incomplete says why usage is not fully measured yet since the start; empty once it was.
func (d *Evictor) incomplete() string {
	if d.complete.Load() {
		return ""
	}
	why := d.node.State().Incomplete()
	if why == "" {
		d.complete.Store(true)
	}
	return why
}
