// Package kubeletapi calls the server of the node's kubelet, and the API server with the kubelet's
// identity. It does not interpret the answers.
package kubeletapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/cleave-cri/cleave/config/kubelet"
)

var (
	// ErrNotAllowed says that the kubelet refuses the call.
	ErrNotAllowed = errors.New("the kubelet does not allow it")
	// ErrNoCredentials says that there are no usable credentials.
	ErrNoCredentials = errors.New("there are no credentials to ask with")
	// ErrNoServer says that the kubelet listens on no known port.
	ErrNoServer = errors.New("the kubelet's server is not there")
)

// maxAnswerBytes is the largest answer that is read; a summary of 110 pods has some 500 kB.
const maxAnswerBytes = 64 << 20

// Client calls one kubelet. The zero value is ready to use.
type Client struct {
	// TokenFile holds a token that may get nodes/stats, nodes/pods and nodes/configz (nodes/proxy
	// before Kubernetes 1.33), for kubelets that let the API server authorize each call. If empty,
	// the kubelet's own credentials are tried.
	TokenFile string
}

// Summary returns /stats/summary of the kubelet with these settings.
//
// It only connects to an address and port on which that very process listens, so that no other
// process gets the credentials. Errors are ErrNoServer, ErrNoCredentials, ErrNotAllowed, and any
// error of the connection or of decoding.
func (c Client) Summary(ctx context.Context, s kubelet.Settings) (stats.Summary, error) {
	var out stats.Summary
	data, err := c.get(ctx, s, "/stats/summary")
	if err == nil {
		if err = json.Unmarshal(data, &out); err != nil {
			err = fmt.Errorf("understand its answer: %w", err)
		}
	}
	if err != nil {
		return stats.Summary{}, fmt.Errorf("ask the kubelet (pid %d) for its summary: %w", s.PID, err)
	}
	return out, nil
}

// Pods returns the list of pods of the kubelet with these settings, as its /pods does, under
// the same conditions as Summary. Kubelets since 1.37 give it without credentials, on a socket,
// unless pods have devices that may add to their requests and limits.
func (c Client) Pods(ctx context.Context, s kubelet.Settings) ([]byte, error) {
	if pods, err := podsOnSocket(ctx, s); err == nil {
		return pods, nil
	}
	return c.get(ctx, s, "/pods")
}

func (c Client) get(ctx context.Context, s kubelet.Settings, path string) (_ []byte, err error) {
	config, err := c.reach(s)
	if err != nil {
		return nil, err
	}
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoCredentials, err)
	}
	defer client.CloseIdleConnections()
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return errors.New("it sends elsewhere") }
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, config.Host+path, nil)
	if err != nil {
		return nil, err
	}
	answer, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, answer.Body.Close()) }()
	switch answer.StatusCode {
	case http.StatusOK:
	case http.StatusUnauthorized, http.StatusForbidden:
		return nil, fmt.Errorf("%w (%s)", ErrNotAllowed, answer.Status)
	default:
		return nil, fmt.Errorf("it answers %s", answer.Status)
	}
	data, err := io.ReadAll(io.LimitReader(answer.Body, maxAnswerBytes+1))
	if len(data) > maxAnswerBytes {
		return nil, fmt.Errorf("its answer is larger than %d MiB", maxAnswerBytes>>20)
	}
	return data, err
}

// reach returns how to connect to the kubelet: without credentials on its read-only port if it has
// one, otherwise with TLS.
func (c Client) reach(s kubelet.Settings) (*rest.Config, error) {
	open, err := listening(s.PID)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoServer, err)
	}
	address := host(s.Address.Value)
	if port := s.ReadOnlyPort.Value; listens(open[port], address) {
		return &rest.Config{Host: "http://" + net.JoinHostPort(address, strconv.Itoa(int(port))), Proxy: noProxy}, nil
	}
	port := s.Port.Value
	if !listens(open[port], address) {
		return nil, fmt.Errorf("%w: it does not listen on %s", ErrNoServer, net.JoinHostPort(address, strconv.Itoa(int(port))))
	}
	config := &rest.Config{Proxy: noProxy}
	switch {
	case c.TokenFile != "":
		config.BearerTokenFile = c.TokenFile
	case s.Kubeconfig.Value != "":
		own, err := clientcmd.BuildConfigFromFlags("", s.Kubeconfig.Value)
		if err == nil {
			err = rest.LoadTLSFiles(own) // with file names, client-go would watch the files in the background
		}
		if err != nil {
			return nil, fmt.Errorf("%w: use the kubelet's own, %s: %w", ErrNoCredentials, s.Kubeconfig.Value, err)
		}
		config.BearerToken, config.BearerTokenFile = own.BearerToken, own.BearerTokenFile
		config.TLSClientConfig = own.TLSClientConfig
	}
	config.Host = "https://" + net.JoinHostPort(address, strconv.Itoa(int(port)))
	// The kubelet's certificate is usually self-signed; the kernel shows that it is the kubelet
	// that listens.
	config.Insecure, config.CAFile, config.CAData, config.ServerName = true, "", nil, ""
	return config, nil
}

// noProxy ignores the environment: a proxy would be another listener, and the certificate is not
// verified.
func noProxy(*http.Request) (*url.URL, error) { return nil, nil }

// listens says whether a process that listens on some addresses is the one reached at another: it
// has to listen on that very address, or on all. Another process may listen on the same port of
// another address.
func listens(on []netip.Addr, address string) bool {
	to, err := netip.ParseAddr(address)
	return err == nil && slices.ContainsFunc(on, func(a netip.Addr) bool { return a.IsUnspecified() || a.Unmap() == to.Unmap() })
}

// host is the address to connect to for a listening address.
func host(address string) string {
	ip := net.ParseIP(address)
	switch {
	case ip == nil, ip.Equal(net.IPv4zero):
		return "127.0.0.1"
	case ip.Equal(net.IPv6zero):
		return "::1"
	}
	return address
}
