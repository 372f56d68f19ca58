package kube

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// testThousandPods: a cache of more pods than any node has, each some 20 KB at the API server, is
// small.
func (c *cluster) testThousandPods(t *testing.T) {
	const node, count, most = "thousand-node", 1000, 25 << 20
	if os.Getenv(longEnv) == "" {
		t.Skip("a thousand pods take half a minute: `make test-kube` makes them")
	}
	client := c.full(t, node)
	var env []corev1.EnvVar
	for i := range 150 {
		env = append(env, corev1.EnvVar{Name: fmt.Sprintf("VARIABLE_%d", i), Value: strings.Repeat("v", 60)})
	}
	cfg := c.plane.REST()
	cfg.QPS = -1
	admin, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		t.Fatal(err)
	}
	var group errgroup.Group
	group.SetLimit(8)
	for i := range count {
		group.Go(func() error {
			_, err := admin.CoreV1().Pods("default").Create(t.Context(), &corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("one-of-many-%d", i), Annotations: map[string]string{"large": strings.Repeat("a", 4000)}},
				Spec: corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "main", Image: "none", Env: env, Resources: corev1.ResourceRequirements{
					Requests: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("64Mi"), corev1.ResourceEphemeralStorage: resource.MustParse("1Gi")},
				}}}},
			}, metav1.CreateOptions{})
			return err
		})
	}
	if err := group.Wait(); err != nil {
		t.Fatal(err)
	}
	before := heap()
	source, stop := watching(t, client)
	defer stop()
	eventually(t, "all are known", func(context.Context) error {
		if s := source.Pods(); len(s.Pods) != count || s.Problem != "" {
			return fmt.Errorf("%d are, %s", len(s.Pods), s.Problem)
		}
		return nil
	})
	grew := heap() - before
	t.Logf("%d pods take %d KiB", count, grew>>10)
	if grew > most {
		t.Errorf("%d pods take %d bytes, want at most %d", count, grew, most)
	}
	runtime.KeepAlive(source)
}

// heap is the size of live objects on the heap.
func heap() int64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// sleeper interrupts a watch and resumes it from a version that the server has long forgotten, as
// after a night without network. It counts the server's error responses.
type sleeper struct {
	next http.RoundTripper
	gone atomic.Int64

	mu    sync.Mutex
	watch *sleepersWatch // guarded by mu; the present one
	woken bool           // guarded by mu; the next watch starts from an old version
}

// RoundTrip implements [http.RoundTripper].
func (s *sleeper) RoundTrip(r *http.Request) (*http.Response, error) {
	query := r.URL.Query()
	watch := query.Get("watch") != ""
	s.mu.Lock()
	if watch && s.woken && query.Get("sendInitialEvents") == "" {
		s.woken = false
		query.Set("resourceVersion", "1")
		r = r.Clone(r.Context())
		r.URL.RawQuery = query.Encode()
	}
	s.mu.Unlock()
	answer, err := s.next.RoundTrip(r)
	if err != nil || !watch {
		return answer, err
	}
	if answer.StatusCode == http.StatusGone {
		s.gone.Add(1)
	}
	body := &sleepersWatch{ReadCloser: answer.Body, of: s}
	answer.Body = body
	s.mu.Lock()
	s.watch = body
	s.mu.Unlock()
	return answer, nil
}

func (s *sleeper) wake() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.woken = true
	s.watch.over.Store(true)
	return s.watch.Close()
}

type sleepersWatch struct {
	io.ReadCloser
	of   *sleeper
	over atomic.Bool
}

// Read implements [io.Reader]. An error event is small enough to arrive in one piece. A watch that
// is over ends as if the server had ended it.
func (w *sleepersWatch) Read(p []byte) (int, error) {
	n, err := w.ReadCloser.Read(p)
	if bytes.Contains(p[:n], []byte(`"code":410`)) {
		w.of.gone.Add(1)
	}
	if err != nil && w.over.Load() {
		err = io.EOF
	}
	return n, err
}
