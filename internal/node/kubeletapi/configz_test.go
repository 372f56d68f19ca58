package kubeletapi

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
)

func TestConfigz(t *testing.T) {
	t.Parallel()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/configz" || r.Header.Get("Authorization") != "Bearer may" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		fmt.Fprint(w, "{}")
	}))
	t.Cleanup(server.Close)
	port := kubeletOf(t, server, false).Port.Value
	for _, tc := range []struct {
		name, token string
		pid         int
		err         error
	}{
		{"a token that may", "may", os.Getpid(), nil},
		{"another token", "other", os.Getpid(), ErrNotAllowed},
		{"no token", "", os.Getpid(), ErrNoCredentials},
		{"another process has the port", "may", os.Getppid(), ErrNoServer},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			var c Client
			if tc.token != "" {
				c.TokenFile = filepath.Join(t.TempDir(), "token")
				if err := os.WriteFile(c.TokenFile, []byte(tc.token), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			if data, err := c.configz(t.Context(), tc.pid, port); !errors.Is(err, tc.err) || err == nil && string(data) != "{}" {
				t.Errorf("got %q, %v; want %v", data, err, tc.err)
			}
		})
	}
}
