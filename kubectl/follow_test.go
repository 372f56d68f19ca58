package kubectl

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/lib/tcpport"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/du"
	"github.com/cleave-cri/cleave/internal/view/live"
	"github.com/cleave-cri/cleave/lab/wait"
)

// served runs the server of the short-lived pod for a peer, and returns the way to it.
func served(t *testing.T, peer api.Peer, stateDir string) http.RoundTripper {
	t.Helper()
	ports, err := tcpport.Reserve(1)
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- live.NewNode(peer, stateDir).ServeDebugPod(t.Context(), ports[0], "", func() {}) }()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	through := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "tcp", fmt.Sprint("127.0.0.1:", ports[0]))
	}}
	wait.Eventually(t.Context(), t, "it listens", func() error { _, err := fetch(t.Context(), through, gateway.ReadyPath, nil); return err })
	return through
}

// notices calls a function at each line of progress.
type notices struct {
	strings.Builder
	progress func()
}

func (n *notices) Write(b []byte) (int, error) {
	if strings.HasPrefix(string(b), "Measuring") {
		n.progress()
	}
	return n.Builder.Write(b)
}

func TestALongAnswer(t *testing.T) {
	t.Parallel()
	const partial = "not everything is measured yet"
	const progress = `(?s)^So far:\n.*` + partial + `.*\nMeasuring for (\d|1[0-4])s: 1234 files so far`
	for name, tc := range map[string]struct {
		path  string
		limit time.Duration
		// then is what happens at the first line of progress.
		then            string
		answer, notices string
		err             error
	}{
		"it ends whole":        {then: "end", notices: progress, answer: "all is measured"},
		"a connection is lost": {then: "lose", notices: progress, answer: "all is measured"},
		"Ctrl-C":               {then: "interrupt", notices: progress, answer: partial, err: context.Canceled},
		"the pod is gone":      {then: "vanish", notices: progress, answer: partial, err: net.ErrClosed},
		"the limit":            {limit: time.Second, notices: `^Stopping after 1s\.\n$`, answer: partial},
		"Ctrl-C in du":         {path: gateway.DuPath, then: "interrupt", notices: `^Measuring for \d+s\. Ctrl-C`, answer: "limit 1h0m0s, search 1", err: context.Canceled},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var searches, lost atomic.Int32
			measured := make(chan struct{})
			through := served(t, api.Routes{
				"GET " + api.StatusPath: api.Without(func(ctx context.Context) (any, error) {
					select {
					case <-measured:
						return view.Status{Direct: &view.Direct{}, MeasuredAt: new(time.Now()), Problem: "all is measured"}, nil
					case <-ctx.Done():
						return view.Status{Direct: &view.Direct{Partial: true, Counted: 1234}}, nil
					}
				}),
				"POST " + api.DuPath: api.With(func(ctx context.Context, r du.Request) (any, error) {
					n := searches.Add(1)
					<-ctx.Done()
					return du.Report{Partial: true, Notes: []string{fmt.Sprint("limit ", r.Limit, ", search ", n)}}, nil
				}),
			}, t.TempDir())
			ask := func(ctx context.Context, path string, query url.Values) (reply, error) {
				if lost.Add(-1) >= 0 {
					return reply{}, net.ErrClosed
				}
				return fetch(ctx, through, path, query)
			}
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			said := &notices{progress: map[string]func(){
				"end": func() { close(measured) }, "lose": func() { lost.Store(1); close(measured) }, "vanish": func() { lost.Store(100) }, "interrupt": interrupt,
			}[tc.then]}
			c := Cluster{Limit: tc.limit, Debug: DebugOptions{Notice: said}}
			var out strings.Builder
			if tc.path == "" {
				tc.path = gateway.StatusPath
			}
			if err := c.writeReport(ctx, &out, ask, c.advice(corev1.Pod{}), tc.path, url.Values{}); !errors.Is(err, tc.err) {
				t.Errorf("got the error %v, want %v", err, tc.err)
			}
			if !strings.Contains(out.String(), tc.answer) || !regexp.MustCompile(tc.notices).MatchString(said.String()) {
				t.Errorf("the answer is\n%s\nwant %q; the notices are\n%s\nwant %s", &out, tc.answer, said, tc.notices)
			}
		})
	}
}

// TestDuOfAnOlderCleave: it takes no limit, so its hint at one must go. An older plugin sends what this one gets.
func TestDuOfAnOlderCleave(t *testing.T) {
	t.Parallel()
	through := served(t, api.Routes{"POST " + api.DuPath: api.With(func(ctx context.Context, r du.Request) (any, error) {
		r.Most, r.Limit = 1, time.Nanosecond
		return new(du.Searcher).Search(ctx, r, du.Report{}, []du.Place{{Path: t.TempDir()}}, nil)
	})}, t.TempDir())
	for older, want := range map[bool]string{false: "--limit gives more", true: "too old for --limit"} {
		var out strings.Builder
		err := new(Cluster).writeReport(t.Context(), &out, func(ctx context.Context, path string, query url.Values) (reply, error) {
			if older {
				query.Del(gateway.SearchParameter)
			}
			return fetch(ctx, through, path, query)
		}, gateway.Advice{}, gateway.DuPath, url.Values{})
		if err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("got %s, %v; want %q", &out, err, want)
		}
	}
}

func TestThePageHasThePluginsCommands(t *testing.T) {
	t.Parallel()
	status := view.Status{Undone: []string{"the kubelet does not use cleave"}, Last: &view.LastAction{At: time.Now(), By: view.ByKubelet, Text: "evicted", Pod: "shop/web"}}
	through := served(t, api.Routes{
		"GET " + api.StatusPath:  api.Without(func(context.Context) (any, error) { return status, nil }),
		"GET " + api.HoldersPath: api.Without(func(context.Context) (any, error) { return nil, nil }),
	}, filepath.Join(t.TempDir(), "absent"))
	page := advisedPage{through, gateway.Advice{Node: "n1", KubectlFlags: []string{"--context", "</script>"}}}
	for _, path := range []string{"/", "/data"} {
		got, err := fetch(t.Context(), page, path, nil)
		for text, want := range map[string]bool{
			`{"label":"UNDONE","text":"the kubelet does not use cleave; ` + "`kubectl cleave on-node n1 --context '\\u003c/script\\u003e' -- doctor` says": true,
			"`cleave doctor": false, "`cleave serve": false, "--state-dir": false,
		} {
			if err != nil || strings.Contains(string(got.body), text) != want {
				t.Errorf("%s has %s: want %t; %v\n%s", path, text, want, err, pageData.Find(got.body))
			}
		}
	}
}

func TestThePagesVerdict(t *testing.T) {
	t.Parallel()
	var lines []any
	for _, l := range [][2]string{
		{"SHORT", "/dev/a"}, {"", "and 3 more (--output json has all)"}, {"LOOK", "cleave du web -n shop    lsof +L1"},
		{"LAST", "evicted"}, {"", "cleave explain shop/web    # why"}, {"FIX", "cleave prune --yes    # frees 1Gi"},
	} {
		lines = append(lines, map[string]any{"label": l[0], "text": l[1]})
	}
	got := ""
	for _, l := range (advisedPage{advice: gateway.Advice{Node: "n1"}}).summary(lines) {
		got += l["label"] + "|" + l["text"] + "\n"
	}
	const want = "SHORT|/dev/a\n|and 3 more (`kubectl cleave n1 -o json` has all)\nLOOK|kubectl cleave du web -n shop\n|on the node: lsof +L1\n" +
		"LAST|evicted\n|kubectl cleave explain shop/web    # why\nFIX|kubectl cleave prune n1 --yes    # frees 1Gi\n"
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
