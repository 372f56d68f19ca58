package statedir

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/internal/evict/memory"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node/cluster"
	"github.com/cleave-cri/cleave/proxy/imagelock"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/reclaim/seen"
)

// saveImagesEvery is how often the image history is written to the state folder.
const saveImagesEvery = 30 * time.Second

// ImageHistory knows which images calls have named, and passes that from one process to the next: no
// image is deleted before two minutes of calls were seen.
type ImageHistory struct {
	locks      *imagelock.Locks
	images     *reclaim.Images
	kubernetes *cluster.Kubernetes
	stateDir   string
	log        *zap.Logger
	// store is nil until the state folder is usable.
	store *seen.Store
}

func (h *ImageHistory) restore(store *seen.Store) {
	if note := store.Note(); note != "" {
		h.log.Warn("saved image history lost, unused images are kept longer", zap.String("reason", note))
	}
	list, complete := store.Mentions()
	mentions := make([]imagelock.Mention, 0, len(list))
	for _, m := range list {
		mentions = append(mentions, imagelock.Mention{Name: m.Name, At: m.At})
	}
	h.locks.Restore(mentions, complete)
	h.store, h.images.Memory = store, store
}

// Sizes are those of the known images. The files have to be open.
func (h *ImageHistory) Sizes() map[string]int64 { return h.store.Sizes() }

func (h *ImageHistory) save() error {
	mentions := h.locks.Mentions()
	list := make([]seen.Mention, 0, len(mentions))
	for _, m := range mentions {
		list = append(list, seen.Mention{Name: m.Name, At: m.At})
	}
	return h.store.Save(list, false)
}

// keepSaving saves it periodically until ctx ends.
func (h *ImageHistory) keepSaving(ctx context.Context) {
	for wait.For(ctx, saveImagesEvery, nil) {
		if err := h.save(); err != nil {
			h.log.Warn("saving the image history failed", zap.Error(err))
		}
	}
}

// proxiedKubelet is the kubelet if all its calls pass through cleave; else nil.
func (h *ImageHistory) proxiedKubelet() *memory.Process {
	if s := h.kubernetes.Settings(); s != nil && h.kubernetes.Proxied(*s) {
		return &memory.Process{PID: s.PID, StartTicks: s.StartTicks}
	}
	return nil
}

// trust accepts the saved calls as complete if the kubelet is still the one that the last process has
// served until its end: it has called no other runtime meanwhile.
func (h *ImageHistory) trust(ctx context.Context, m *memory.Store) {
	if m == nil || m.Kubelet() == nil || !wait.On(ctx, h.kubernetes.Found()) {
		return
	}
	if k := h.proxiedKubelet(); k != nil && *k == *m.Kubelet() {
		h.locks.Restore(nil, true)
	}
}

// passOnTime is how long a successor may take to read which images calls have named.
const passOnTime = 5 * time.Second

// calls is the message to the successor: the images that CRI calls have named. It is sent only
// if this process has seen every call.
type calls struct {
	Mentions []imagelock.Mention `json:"mentions"`
}

// PassOn runs when a process ends; drained says that its last call was answered. The next process
// learns which images were named, so that it need not watch calls for a while first. A successor
// gets this through callsOut; without one it is saved.
func (h *ImageHistory) PassOn(drained, hasSuccessor bool, callsOut *os.File) {
	if h.store == nil {
		if callsOut != nil {
			_ = callsOut.Close() //nolint:errcheck // nothing was written
		}
		return
	}
	all := drained && h.locks.Blind() == nil
	var err error
	switch {
	case hasSuccessor && callsOut != nil:
		if all {
			err = errors.Join(callsOut.SetWriteDeadline(time.Now().Add(passOnTime)), json.NewEncoder(callsOut).Encode(calls{h.locks.Mentions()}))
		}
		err = errors.Join(err, callsOut.Close())
	case !hasSuccessor:
		err = h.save()
		if k := h.proxiedKubelet(); all && err == nil && k != nil {
			err = memory.Last(h.stateDir, *k, time.Now())
		}
	}
	if err = errors.Join(err, h.store.Close()); err != nil {
		h.log.Warn("passing on which images are in use failed, the next process deletes none in its first minutes", zap.Error(err))
	}
}

// Receive takes what the predecessor has written in [ImageHistory.PassOn].
func (h *ImageHistory) Receive(text []byte) {
	var c calls
	if err := json.Unmarshal(text, &c); err != nil {
		h.log.Warn("reading which images the old process's calls named failed", zap.Error(err))
		return
	}
	h.locks.Restore(c.Mentions, true)
}
