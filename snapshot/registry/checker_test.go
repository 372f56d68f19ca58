package registry

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestAnswersOfARegistryBehindAMirror(t *testing.T) {
	t.Parallel()
	here, newer := "sha256:"+strings.Repeat("a", 64), "sha256:"+strings.Repeat("b", 64)
	var requests atomic.Int32
	released := make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		w.Header().Set("Content-Length", "0")
		w.Header().Set("Docker-Content-Digest", here)
		switch repository, byDigest := strings.Split(r.URL.Path, "/")[2], strings.HasSuffix(r.URL.Path, here); {
		case repository == "missing", repository == "replaced" && byDigest:
			w.WriteHeader(http.StatusNotFound)
		case repository == "replaced", repository == "moved" && !byDigest:
			w.Header().Set("Docker-Content-Digest", newer)
		case repository == "password":
			w.Header().Set("WWW-Authenticate", `Basic realm="lab"`)
			w.WriteHeader(http.StatusUnauthorized)
		case repository == "token":
			w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+r.Host+`/auth/denied"`)
			w.WriteHeader(http.StatusUnauthorized)
		case repository == "denied":
			w.WriteHeader(http.StatusForbidden)
		case repository == "limited":
			w.WriteHeader(http.StatusTooManyRequests)
		case repository == "late":
			<-released
		}
	}))
	defer server.Close()
	mirror := httptest.NewServer(http.NotFoundHandler())
	defer mirror.Close()
	dead := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer dead.Close()
	hosts := t.TempDir()
	for folder, text := range map[string]string{
		"/_default":    fmt.Sprintf("server = %q\n[host.%q]", server.URL, mirror.URL),
		"/dead.lab":    fmt.Sprintf("server = %q\n[host.%q]", dead.URL, mirror.URL),
		"/gone.lab":    fmt.Sprintf("server = %q\n[host.%q]", mirror.URL, server.URL),
		"/blocked.lab": fmt.Sprintf("server = %q\n[host.%q]", dead.URL, server.URL),
	} {
		if err := errors.Join(os.Mkdir(hosts+folder, 0o700), os.WriteFile(hosts+folder+"/hosts.toml", []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	c := &Checker{Patience: time.Minute, MaxAge: time.Hour, Access: func(context.Context) ([]string, []string, error) { return []string{hosts}, nil, nil }}
	check := func(repository string, want Answer) {
		t.Helper()
		if name := (Name{repository + ":1", here}); c.Check(t.Context(), []Name{name})[name] != want {
			t.Errorf("%v, want %d", c.Check(t.Context(), []Name{name}), want)
		}
	}
	for repository, want := range map[string]Answer{
		"app": Present, "moved": Present, "replaced": Missing, "missing": Missing, "password": Private, "token": Private, "denied": Unreachable, "limited": Unknown,
	} {
		check("registry.lab/"+repository, want)
	}
	check("dead.lab/app", Unreachable)
	check("gone.lab/password", Missing)
	check("gone.lab/app", Present)
	check("blocked.lab/password", Private)
	before := requests.Load()
	if check("registry.lab/app", Present); requests.Load() != before {
		t.Error("it has asked again")
	}
	c.Patience = time.Millisecond
	check("registry.lab/late", Unknown)
	close(released)
	c.Patience = time.Minute
	check("registry.lab/late", Present)

	// While an answer is renewed, only one that speaks against the image stands.
	asking := make(chan struct{})
	defer close(asking)
	renewing := &Checker{questions: maps.Clone(c.questions), Access: func(context.Context) ([]string, []string, error) { <-asking; return nil, nil, ErrNoMirrors }}
	missing, present := Name{"registry.lab/missing:1", here}, Name{"registry.lab/app:1", here}
	if got := renewing.Check(t.Context(), []Name{missing, present}); got[missing] != Missing || got[present] != Unknown {
		t.Errorf("while it asks again: %v", got)
	}

	c.Access = func(context.Context) ([]string, []string, error) { return []string{hosts}, nil, ErrNoMirrors }
	check("registry.lab/inline", NotAsked)
	c.Access = func(context.Context) ([]string, []string, error) { return []string{hosts}, nil, os.ErrPermission }
	check("registry.lab/unreadable", Unreadable)
}
