package node

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	eventtypes "github.com/containerd/containerd/api/events"
	eventsapi "github.com/containerd/containerd/api/services/events/v1"
	"google.golang.org/protobuf/proto"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/writes"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// traceNewFor is how long a disk is traced for a new container with a hostPath on it. By then a survey has found the
// container, or a short run is over.
const traceNewFor = 8 * time.Second

// newContainer is a container that has not started yet.
type newContainer struct {
	id     string
	at     time.Time
	mounts []specMount
	// pid is 0 until it has a process.
	pid int
}

// watchCreated reports each new container, and again when its process waits to be started, until ctx ends.
func (c containerd) watchCreated(ctx context.Context, tell func(newContainer)) {
	const containerTopic, taskTopic, remembered = "/containers/create", "/tasks/create", 64
	filter := func(topic string) string { return fmt.Sprintf("topic==%q,namespace==%q", topic, c.namespace) }
	var recent []newContainer
	for again := true; again; again = wait.For(ctx, askTimeout, nil) { // the survey reports a runtime that does not answer
		stream, err := eventsapi.NewEventsClient(c.conn).Subscribe(ctx, &eventsapi.SubscribeRequest{Filters: []string{filter(containerTopic), filter(taskTopic)}})
		for err == nil {
			e, ended := stream.Recv()
			container, task := &eventtypes.ContainerCreate{}, &eventtypes.TaskCreate{}
			switch err = ended; {
			case e.GetTopic() == containerTopic && proto.Unmarshal(e.GetEvent().GetValue(), container) == nil:
				limited, cancel := context.WithTimeout(ctx, askTimeout)
				mounts, _ := c.mounts(limited, container.GetID()) //nolint:errcheck // then it has none
				cancel()
				recent = append(recent[max(len(recent)-remembered, 0):], newContainer{id: container.GetID(), at: e.GetTimestamp().AsTime(), mounts: mounts})
				tell(recent[len(recent)-1])
			case e.GetTopic() == taskTopic && proto.Unmarshal(e.GetEvent().GetValue(), task) == nil:
				if i := slices.IndexFunc(recent, func(n newContainer) bool { return n.id == task.GetContainerID() }); i >= 0 {
					recent[i].pid = int(task.GetPid())
					tell(recent[i])
				}
			}
		}
	}
}

// containerCreated has the disks watched on which a new container may write to the host's files.
func (o *Observer) containerCreated(c newContainer) {
	o.activity.noteOwners()
	s, on := o.State(), map[fsstats.Device][]writes.Mount{}
	for _, m := range c.mounts {
		if !m.writable || strings.Contains(m.source, "/io.containerd.") {
			continue
		}
		spot := s.Host.Mounts.Locate(s.Host.Mounts.Resolve(s.Host.Root, m.source))
		if !slices.ContainsFunc(s.Host.owned, spot.Within) {
			on[spot.Device] = append(on[spot.Device], writes.Mount{Container: c.id, PID: c.pid, Path: m.at})
		}
	}
	for _, p := range s.Layout.Places {
		mounts := on[p.Filesystem.Device]
		if delete(on, p.Filesystem.Device); mounts == nil {
			continue
		}
		o.trackers.mu.Lock()
		t := o.trackers.all[fsOf(p.Filesystem)]
		if t != nil {
			o.activity.note()
			t.created[c.id] = c.at
			wait.Wake(t.wake)
		}
		o.trackers.mu.Unlock()
		if t != nil && c.pid > 0 && !p.Role.Further() {
			t.listener.Start(c.id, mounts, traceNewFor)
		}
	}
}

// newContainers returns when those were created for which the disk is still traced.
func (t *tracker) newContainers() map[string]time.Time {
	t.o.trackers.mu.Lock()
	defer t.o.trackers.mu.Unlock()
	maps.DeleteFunc(t.created, func(_ string, at time.Time) bool { return time.Since(at).Abs() > traceNewFor })
	return maps.Clone(t.created)
}
