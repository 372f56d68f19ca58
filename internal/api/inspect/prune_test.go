package inspect

import (
	"context"
	"errors"
	"net"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api"
)

// A prune with another configuration than the daemon's keeps what either keeps.
func TestKeptImages(t *testing.T) {
	t.Parallel()
	const route = "GET " + api.KeepPath
	answers := func(keep []string, err error) api.Routes {
		return api.Routes{route: api.Without(func(context.Context) (any, error) { return keep, err })}
	}
	for _, tc := range []struct {
		name   string
		daemon api.Routes
		want   string // empty for an error
	}{
		{"no daemon", nil, "own"},
		{"keeps another", answers([]string{"other"}, nil), "own other"},
		{"keeps none", answers(nil, nil), "own"},
		{"older", api.Routes{}, "own"},
		{"fails", answers(nil, errors.New("broken")), ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			cfg, socket := config.Default(), filepath.Join(t.TempDir(), "s")
			cfg.Control.Endpoint, cfg.Images.Keep = config.Endpoint(socket), []string{"own"}
			if tc.daemon != nil {
				l, err := new(net.ListenConfig).Listen(t.Context(), "unix", socket)
				if err != nil {
					t.Fatal(err)
				}
				server := httptest.Server{Listener: l, Config: api.Server(tc.daemon)}
				server.Start()
				defer server.Close()
			}
			if got, err := keptImages(t.Context(), cfg); strings.Join(got, " ") != tc.want || (err != nil) != (tc.want == "") {
				t.Errorf("keeps %q, %v; want %q", got, err, tc.want)
			}
		})
	}
}
