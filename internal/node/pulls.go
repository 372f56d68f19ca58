package node

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/node/owners"
)

// pull is a pull in progress.
type pull struct {
	// what names the image, and the pod that it is for.
	what  string
	began time.Time
	// blobs is the content store without its downloads when the pull began; nil if unknown.
	blobs *index.Figure
}

// pulls are those in progress, the oldest first.
type pulls struct {
	mu   sync.Mutex
	list []*pull // guarded by mu
}

// Pulling notes that an image is being pulled, for a pod if one is named, until ended is called.
// Neither blocks.
func (o *Observer) Pulling(image, pod string) (ended func()) {
	p := &pull{what: image, began: time.Now()}
	if pod != "" {
		p.what += " for " + pod
	}
	for _, e := range o.State().Ledger.of(owners.Content, "") {
		if e.Key.Part == owners.Blobs {
			p.blobs = e.Part.Figure
		}
	}
	return o.meter.pulls.add(p)
}

func (p *pulls) add(one *pull) (remove func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.list = append(p.list, one)
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.list = slices.DeleteFunc(slices.Clone(p.list), func(other *pull) bool { return other == one })
	}
}

func (p *pulls) now() []*pull {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.list
}

// written is the index's hint for what pulls write: during one it changes each second.
func (p *pulls) written() (counter uint64, ok bool) {
	return clamp.Uint64(time.Now().Unix()), len(p.now()) > 0
}

// pullOwner is the owner of what pulls have brought so far. containerd does not say which layer is
// of which pull, so they have one together.
func pullOwner(list []*pull) *Owner {
	if len(list) == 0 {
		return nil
	}
	var names []string
	for _, p := range list {
		names = append(names, p.what)
	}
	slices.SortFunc(names, cmp.Compare)
	if names = slices.Compact(names); len(names) == 1 {
		return &Owner{Name: "pull of " + names[0]}
	}
	return &Owner{Name: "pulls of " + strings.Join(firstNames(names), ", ")}
}

// pulled gives an entry to the pulls in progress if they have brought it. Of the blobs it returns the
// new part as a further entry.
func pulled(e *Entry, layer *surveyed, oldest *pull, owner *Owner) (more []Entry) {
	switch f := e.Part.Figure; {
	case e.Key.Kind == owners.Unpacking, e.Key.Part == owners.Ingests, e.Key.Kind == owners.Image && layer != nil && layer.layer.CreatedAt.After(oldest.began):
		e.Owner = owner
	case e.Key.Part == owners.Blobs && f != nil && oldest.blobs != nil && f.Bytes > oldest.blobs.Bytes:
		old, fresh := *e.Part, *e.Part
		old.Figure, fresh.Figure = new(*f), new(*f)
		old.Figure.Bytes, fresh.Figure.Bytes, fresh.Figure.Inodes, fresh.Name = oldest.blobs.Bytes, f.Bytes-oldest.blobs.Bytes, 0, "new "+owners.Blobs
		e.Part, more = &old, []Entry{*e}
		more[0].Part, more[0].Key.Part, more[0].Owner = &fresh, fresh.Name, owner
	}
	return more
}
