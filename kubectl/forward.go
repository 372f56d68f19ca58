package kubectl

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/client-go/transport/spdy"
	"k8s.io/streaming/pkg/httpstream"

	"github.com/cleave-cri/cleave/internal/api/gateway"
)

// maxAnswerBytes bounds what is read from a node.
const maxAnswerBytes = 32 << 20

// forward sends each request through a port-forward of its own to a pod. It opens no local
// port.
type forward struct {
	cluster *Cluster
	pod     corev1.Pod
	// token is empty for the chart's pods, which have a network of their own.
	port, token string
	// input takes lines for the standard input of a short-lived pod. It has room for an answer and an interrupt.
	input chan string
	// refused words an error of the API server.
	refused func(what string, err error) error
}

// RoundTrip implements [http.RoundTripper].
func (f forward) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := notServing(f.pod); err != nil {
		return nil, err
	}
	if f.token != "" {
		r = r.Clone(r.Context())
		query := r.URL.Query()
		query.Set("token", f.token)
		r.URL.RawQuery = query.Encode()
	}
	type result struct {
		answer *http.Response
		err    error
	}
	ended := make(chan result, 1)
	go func() { // client-go's dialers take no context; this ends with their connection
		answer, err := f.exchange(r)
		ended <- result{answer, err}
	}()
	select {
	case got := <-ended:
		return got.answer, got.err
	case <-r.Context().Done():
		return nil, fmt.Errorf("its pod does not answer: %w", r.Context().Err())
	}
}

func (f forward) exchange(r *http.Request) (*http.Response, error) {
	conn, err := f.dial()
	if err != nil {
		return nil, err
	}
	defer conn.Close()                                                  //nolint:errcheck // the answer has been read
	defer context.AfterFunc(r.Context(), func() { _ = conn.Close() })() //nolint:errcheck // it is over
	var streams [2]httpstream.Stream
	for i, kind := range []string{corev1.StreamTypeError, corev1.StreamTypeData} {
		headers := http.Header{}
		headers.Set(corev1.StreamType, kind)
		headers.Set(corev1.PortHeader, f.port)
		headers.Set(corev1.PortForwardRequestIDHeader, "0")
		if streams[i], err = conn.CreateStream(headers); err != nil {
			return nil, fmt.Errorf("forward a port of pod %s: %w", f.pod.Name, err)
		}
	}
	said := make(chan string, 1)
	go func() { // ends with the connection
		text, _ := io.ReadAll(io.LimitReader(streams[0], 4096)) //nolint:errcheck // only for a message
		said <- string(text)
	}()
	answer, err := ask(streams[1], r)
	if err != nil {
		_ = conn.Close() //nolint:errcheck // so that the message ends
		return nil, fmt.Errorf("ask pod %s: %w %s", f.pod.Name, err, <-said)
	}
	return answer, nil
}

// ask sends a request and reads the whole answer.
func ask(stream io.ReadWriter, r *http.Request) (*http.Response, error) {
	if err := r.Write(stream); err != nil {
		return nil, err
	}
	answer, err := http.ReadResponse(bufio.NewReader(io.LimitReader(stream, maxAnswerBytes)), r)
	if err != nil {
		return nil, err
	}
	body, err := io.ReadAll(answer.Body)
	answer.Body = io.NopCloser(bytes.NewReader(body))
	return answer, err
}

// dial connects as kubectl does: by WebSocket, or by SPDY where that is refused.
func (f forward) dial() (httpstream.Connection, error) {
	c := f.cluster
	at := c.api.Post().AbsPath("/api/v1/namespaces", f.pod.Namespace, "pods", f.pod.Name, "portforward").URL()
	transport, upgrader, err := spdy.RoundTripperFor(c.config)
	if err != nil {
		return nil, err
	}
	websocket, err := portforward.NewSPDYOverWebsocketDialerForStreaming(at, c.config)
	if err != nil {
		return nil, err
	}
	dialer := portforward.NewFallbackDialerForStreaming(websocket, spdy.NewDialerForStreaming(upgrader, &http.Client{Transport: transport}, http.MethodPost, at), func(error) bool { return true })
	conn, _, err := dialer.Dial(portforward.PortForwardProtocolV1Name)
	if err != nil {
		return nil, f.refused("forward ports of pods", err)
	}
	return conn, nil
}

// reply is the answer to a request.
type reply struct {
	// status is 0 if there was none.
	status int
	body   []byte
	// counted is [gateway.CountedHeader]; empty from an older cleave.
	counted string
}

// fetch sends a request through a transport.
func fetch(ctx context.Context, through http.RoundTripper, path string, query url.Values) (reply, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://localhost"+path+"?"+query.Encode(), nil)
	if err != nil {
		return reply{}, err
	}
	answer, err := through.RoundTrip(r)
	if err != nil {
		return reply{}, err
	}
	defer answer.Body.Close() //nolint:errcheck // only read
	got := reply{status: answer.StatusCode, counted: answer.Header.Get(gateway.CountedHeader)}
	if got.body, err = io.ReadAll(answer.Body); err == nil && got.status != http.StatusOK && got.status != http.StatusAccepted {
		err = errors.New(strings.TrimSpace(string(got.body)))
	}
	return got, err
}

// ask is an [asker].
func (f forward) ask(ctx context.Context, path string, query url.Values) (reply, error) {
	got, err := fetch(ctx, f, path, query)
	if got.status == http.StatusNotFound && f.token == "" {
		err = errors.New("its cleave is too old for this command: upgrade the chart")
	} else if err != nil && got.status != 0 {
		err = errors.New(f.cluster.advice(f.pod).Text(err.Error()))
	}
	return got, err
}

// get returns the body of the answer to a request.
func (f forward) get(ctx context.Context, path string, query url.Values) ([]byte, error) {
	got, err := f.ask(ctx, path, query)
	return got.body, err
}
