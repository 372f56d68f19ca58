package registry

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/lab/image"
)

func TestLayersThroughAMirrorWithAPassword(t *testing.T) {
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	lab, err := image.Serve(t.Context())
	check(err)
	defer func() { check(lab.Close()) }()
	built, err := image.Payload("app", []image.Layer{{Name: "a", Bytes: 1 << 16}, {Name: "b", Bytes: 1 << 17}})
	check(err)
	_, err = lab.Push(t.Context(), "registry.lab/app:1", built)
	check(err)
	manifest, err := built.Manifest()
	check(err)

	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	var downloads atomic.Int32
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "hangs") {
			giveUp()
			<-r.Context().Done()
			return
		}
		if user, password, _ := r.BasicAuth(); user != "u" || password != "p" {
			w.Header().Set("WWW-Authenticate", `Basic realm="lab"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		if r.Method == http.MethodGet {
			downloads.Add(1)
		}
		httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: lab.Addr()}).ServeHTTP(w, r)
	}))
	defer mirror.Close()
	hosts := t.TempDir()
	check(errors.Join(os.Mkdir(hosts+"/_default", 0o700), os.WriteFile(hosts+"/_default/hosts.toml", fmt.Appendf(nil, "server = %q\n", mirror.URL), 0o600)))

	c := New()
	for _, tc := range []struct {
		name, image string
		auth        *runtimeapi.AuthConfig
		ok          bool
	}{
		{"password", "app", &runtimeapi.AuthConfig{Username: "u", Password: "p"}, true},
		{"encoded", "app", &runtimeapi.AuthConfig{Auth: "dTpw", ServerAddress: mirror.URL}, true},
		{"none, after another caller's", "app", nil, false},
		{"for another host", "app", &runtimeapi.AuthConfig{Auth: "dTpw", ServerAddress: "http://" + lab.Addr()}, false},
		{"no answer", "hangs", nil, false},
	} {
		got, err := c.Layers(ctx, []string{t.TempDir(), hosts}, nil, &runtimeapi.PullImageRequest{Image: &runtimeapi.ImageSpec{Image: "registry.lab/" + tc.image + ":1"}, Auth: tc.auth})
		if (err == nil) != tc.ok || tc.ok && (len(got) != 2 || got[1].SizeBytes != manifest.Layers[1].Size) {
			t.Errorf("%s: %v, %v", tc.name, got, err)
		}
	}
	if n := downloads.Load(); n != 2 {
		t.Errorf("%d downloads, want the manifest and the configuration once", n)
	}
}

func TestContainerdsProxyIsUsed(t *testing.T) {
	t.Parallel()
	var asked atomic.Value
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Store(r.Method + " " + r.Host)
		w.WriteHeader(http.StatusForbidden)
	}))
	defer proxy.Close()
	environ := []string{"https_proxy=" + proxy.URL, "NO_PROXY=near.invalid"}
	_, err := New().Layers(t.Context(), []string{t.TempDir()}, environ, &runtimeapi.PullImageRequest{Image: &runtimeapi.ImageSpec{Image: "far.invalid/app:1"}})
	if got := asked.Load(); got != "CONNECT far.invalid:443" {
		t.Errorf("the proxy got %v: %v", got, err)
	}
	if via, err := proxyOf(environ)(&http.Request{URL: &url.URL{Scheme: "https", Host: "near.invalid"}}); via != nil || err != nil {
		t.Errorf("a host in NO_PROXY is reached by way of %v: %v", via, err)
	}
}

// TestAnswersAreBounded: a registry can't make cleave decompress more than a document may have.
func TestAnswersAreBounded(t *testing.T) {
	t.Parallel()
	for encoding, want := range map[string]string{"gzip": "larger than 1 MiB", "zstd": "which was not asked for"} {
		for _, more := range []string{"", "skip_verify = true"} { // such a host gets a client of its own
			registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path != "/token" {
					w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+r.Host+`/token",service="lab"`)
					w.WriteHeader(http.StatusUnauthorized)
					return
				}
				w.Header().Set("Content-Encoding", encoding)
				packed := gzip.NewWriter(w)
				fmt.Fprintf(packed, `{"token": "%s"}`, strings.Repeat("a", 2*maxDocumentBytes))
				_ = packed.Close() //nolint:errcheck // the client hangs up
			}))
			hosts := t.TempDir()
			written := errors.Join(os.Mkdir(hosts+"/_default", 0o700), os.WriteFile(hosts+"/_default/hosts.toml", fmt.Appendf(nil, "server = %q\n%s\n", registry.URL, more), 0o600))
			_, err := New().Layers(t.Context(), []string{hosts}, nil, &runtimeapi.PullImageRequest{Image: &runtimeapi.ImageSpec{Image: "registry.lab/app:1"}})
			if registry.Close(); written != nil || err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s, %q: got %.300v, %v", encoding, more, err, written)
			}
		}
	}
}
