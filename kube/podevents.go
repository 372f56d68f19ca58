package kube

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net/http"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	apiruntime "k8s.io/apimachinery/pkg/runtime"
	utiljson "k8s.io/apimachinery/pkg/util/json"
	"k8s.io/apimachinery/pkg/watch"
)

// maxEvent bounds one event of a watch, as client-go does.
const maxEvent = 16 << 20

// podEvents decodes a watch of pods, which has one event in each line. client-go's decoder parses each event five times, and
// a pod has about ten events.
type podEvents struct {
	body  io.Closer
	lines *bufio.Scanner
}

func watchPodEvents(body io.ReadCloser) watch.Interface {
	lines := bufio.NewScanner(body)
	lines.Buffer(nil, maxEvent)
	lines.Split(func(data []byte, _ bool) (int, []byte, error) {
		return bufio.ScanLines(data, false) // half a line at the end is a lost connection, and no bad event
	})
	return watch.NewStreamWatcher(podEvents{body, lines}, apierrors.NewClientErrorReporter(http.StatusInternalServerError, http.MethodGet, "ClientWatchDecoding"))
}

// watchEvent is an event with an object of a known type.
type watchEvent[T any] struct {
	Type   watch.EventType `json:"type"`
	Object T               `json:"object"`
}

// Decode implements [watch.Decoder].
func (p podEvents) Decode() (watch.EventType, apiruntime.Object, error) {
	var line []byte
	for len(line) == 0 {
		if !p.lines.Scan() {
			return "", nil, cmp.Or(p.lines.Err(), io.EOF)
		}
		line = bytes.TrimSpace(p.lines.Bytes())
	}
	var e watchEvent[wirePod]
	err := utiljson.Unmarshal(line, &e) // a field of another type does not end the decoding
	switch e.Type {
	case watch.Error:
		var failed watchEvent[metav1.Status]
		err = utiljson.Unmarshal(line, &failed)
		return e.Type, &failed.Object, err
	case watch.Added, watch.Modified, watch.Deleted, watch.Bookmark:
		if e.Object.Kind == "Pod" {
			return e.Type, &e.Object, err
		}
	}
	return "", nil, cmp.Or(err, fmt.Errorf("a watch of pods has an event %.20q of a %.20q", e.Type, e.Object.Kind))
}

// Close implements [watch.Decoder].
func (p podEvents) Close() { _ = p.body.Close() } //nolint:errcheck // only read
