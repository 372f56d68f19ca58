package kubectl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/internal/api/gateway"
)

func TestOnlyAPodThatMayDeleteWrites(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name           string
		spec           debugSpec
		args, writable string
	}{
		{"status", debugSpec{}, "debug-pod --port=0 --keep-current=false", ""},
		{"view", debugSpec{forPage: true}, "debug-pod --port=0 --keep-current=true", ""},
		{"dry run", debugSpec{prune: &PruneOptions{Flags: []string{"--free=20%"}}}, "debug-prune --port=0 -- --free=20% --dry-run=true", ""},
		{"prune", debugSpec{prune: &PruneOptions{Confirm: func(context.Context) bool { return true }}}, "debug-prune --port=0 -- --dry-run=false", "/"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			tc.spec.node, tc.spec.program = &corev1.Node{}, []byte("cleave")
			pod := tc.spec.pod()
			c, writable := pod.Containers[0], ""
			for i, v := range pod.Volumes {
				if v.HostPath != nil && !c.VolumeMounts[i].ReadOnly {
					writable += v.HostPath.Path
				}
			}
			args, added := strings.Join(c.Args, " "), c.SecurityContext.Capabilities.Add
			if args != tc.args || writable != tc.writable || slices.Contains(added, "DAC_OVERRIDE") != (tc.writable != "") {
				t.Errorf("it runs %q with %s, and may write to %q; want %q and %q", args, added, writable, tc.args, tc.writable)
			}
		})
	}
}

// TestPruneFromAfar joins both sides of a prune. The command deletes if it is told so.
func TestPruneFromAfar(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		yes  bool
		// At the output ctrlCAt the user interrupts. At lostAt, lost requests fail.
		ctrlCAt, lostAt string
		lost            int
		closedOutput    bool
		deletes         bool
		shown, err      string
	}{
		{name: "yes", yes: true, deletes: true, shown: "plan?deleting,done"},
		{name: "no", shown: "plan?kept"},
		{name: "Ctrl-C at the plan", yes: true, ctrlCAt: "plan", shown: "plan?kept"},
		{name: "Ctrl-C later", yes: true, ctrlCAt: "plan?deleting,", deletes: true, shown: "plan?deleting,done", err: "canceled"},
		{name: "the plan can't be shown", yes: true, closedOutput: true, err: "nothing was deleted"},
		{name: "some requests are lost", yes: true, lostAt: "plan?", lost: 3, deletes: true, shown: "plan?deleting,done"},
		{name: "all are lost", yes: true, lost: 1000, err: "nothing was deleted"},
		{name: "all are lost after the answer", yes: true, lostAt: "plan?", lost: 1000, deletes: true, shown: "plan?", err: "may have been deleted"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				pod, input, detached, ended := gateway.NewPruning(), make(chan string, 2), make(chan struct{}), make(chan struct{})
				input <- gateway.AnswerYes // before the question, so it does not count
				attached, token, err := gateway.Attached(t.Context(), heartbeats{detached, input, gateway.HeartbeatPrefix + "secret\n"}, pod.Hear)
				if err != nil {
					t.Fatal(err)
				}
				deleted, shown := false, ""
				go pod.Run(attached, func(ctx context.Context) error {
					defer close(ended)
					fmt.Fprint(pod, "plan")
					if deleted = pod.Ask(ctx); !deleted {
						fmt.Fprint(pod, "kept")
						return nil
					}
					if fmt.Fprint(pod, "deleting,"); tc.ctrlCAt != "" {
						<-ctx.Done()
					}
					fmt.Fprint(pod, "done")
					return ctx.Err()
				})
				ctx, ctrlC := context.WithCancel(t.Context())
				defer ctrlC()
				err = remotePrune{
					input:   input,
					confirm: func(context.Context) bool { shown += "?"; return tc.yes },
					show: func(text string) error {
						if tc.closedOutput {
							return io.ErrClosedPipe
						}
						if shown += text; shown == tc.ctrlCAt {
							ctrlC()
						}
						return nil
					},
					get: func(_ context.Context, path string, query url.Values) ([]byte, error) {
						if shown == tc.lostAt && tc.lost > 0 {
							tc.lost--
							return nil, errors.New("lost")
						}
						w := httptest.NewRecorder()
						pod.Handler(token).ServeHTTP(w, httptest.NewRequest(http.MethodGet, path+"?token=secret&"+query.Encode(), nil))
						return w.Body.Bytes(), nil
					},
				}.follow(ctx)
				close(detached)
				<-ended
				if deleted != tc.deletes || shown != tc.shown || (err == nil) != (tc.err == "") || !strings.Contains(fmt.Sprint(err), tc.err) {
					t.Errorf("deleted: %t, shown: %q, error: %v; want %t, %q, %q", deleted, shown, err, tc.deletes, tc.shown, tc.err)
				}
			})
		})
	}
}
