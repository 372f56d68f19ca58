package live

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/assessment/history/archive"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/du"
	"github.com/cleave-cri/cleave/internal/view/webpage"
	"github.com/cleave-cri/cleave/lab/need"
)

// stopped is a node with a history, on which cleave does not run.
func stopped(t *testing.T) *Node {
	t.Helper()
	dir := t.TempDir()
	w, _, err := archive.Open(dir)
	if err == nil {
		err = errors.Join(w.Add([]history.Sample{{At: time.Now().Add(-time.Minute), ID: "nodefs", Owners: []history.Part{{Name: "shop/db"}}}}), w.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	return NewNode(api.Socket(filepath.Join(dir, "absent")), dir)
}

func TestAccess(t *testing.T) {
	t.Parallel()
	n, socket, tcp := stopped(t), access{}, access{address: "192.0.2.1:8080", token: "T"}
	for _, tc := range []struct {
		name    string
		access  access
		request string // method, URL, then names and values of headers
		want    int
	}{
		{"localhost with any port", socket, "GET http://localhost:1234/", 200},
		{"another name", socket, "GET http://localhost.example/data", 403},
		{"an address that it was not given", socket, "GET http://192.0.2.1:8080/", 403},
		{"its own origin", socket, "GET http://localhost:1/data Origin http://localhost:1", 200},
		{"the origin of another port", socket, "GET http://localhost:1/data Origin http://localhost:2", 403},
		{"an image on another site", socket, "GET http://localhost/folders Sec-Fetch-Site cross-site", 403},
		{"a frame on another port", socket, "GET http://localhost/ Sec-Fetch-Site same-site Sec-Fetch-Dest iframe", 403},
		{"a link on another site", socket, "GET http://localhost/ Sec-Fetch-Site cross-site Sec-Fetch-Dest document", 200},
		{"a change", socket, "POST http://localhost/data", 405},
		{"a route of the control socket", socket, "GET http://localhost/v1/status", 404},
		{"a wrong period", socket, "GET http://localhost/data?since=-1h", 400},
		{"its address and token", tcp, "GET http://192.0.2.1:8080/?token=T", 200},
		{"no token", tcp, "GET http://localhost:8080/data", 403},
		{"a wrong token", tcp, "GET http://192.0.2.1:8080/?token=TT", 403},
		{"the token and another name", tcp, "GET http://node.example:8080/?token=T", 403},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			words, w := strings.Fields(tc.request), httptest.NewRecorder()
			r := httptest.NewRequestWithContext(t.Context(), words[0], words[1], nil)
			for i := 2; i < len(words); i += 2 {
				r.Header.Set(words[i], words[i+1])
			}
			n.handler(tc.access).ServeHTTP(w, r)
			if shown := strings.Contains(w.Body.String(), "shop/db"); w.Code != tc.want || shown != (tc.want == http.StatusOK) {
				t.Errorf("status %d, want %d; the pod is shown: %t", w.Code, tc.want, shown)
			}
		})
	}
}

func TestSocket(t *testing.T) {
	t.Parallel()
	need.Root(t)
	n, path := stopped(t), filepath.Join(t.TempDir(), "own", "view.sock")
	if err := os.Chmod(filepath.Dir(filepath.Dir(path)), 0o700); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	printed, out := io.Pipe()
	ended := make(chan error, 1)
	go func() { ended <- errors.Join(n.ServeSocket(ctx, out, path), out.Close()) }()
	if _, err := bufio.NewReader(printed).ReadString('\n'); err != nil {
		t.Fatal(<-ended)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the socket: %v, %v", info, err)
	}
	conn, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(conn, "GET / HTTP/1.0\r\nHost: localhost:8080\r\n\r\n")
	page, err := io.ReadAll(conn)
	stop()
	if err := errors.Join(err, conn.Close(), <-ended); err != nil || !strings.Contains(string(page), "shop/db") {
		t.Errorf("%v: %.300s", err, page)
	}
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the socket is left: %v", err)
	}
}

func TestServeRefuses(t *testing.T) {
	t.Parallel()
	n := NewNode(api.Socket(filepath.Join(t.TempDir(), "absent")), t.TempDir())
	for address, want := range map[string]string{":0": "give the host", "[::]:0": "give the host", "localhost": "give the host", "localhost:0": api.ErrNoCleave.Error()} {
		if err := n.ServeTCP(t.Context(), io.Discard, address); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", address, err, want)
		}
	}
}

func TestFoldersNest(t *testing.T) {
	t.Parallel()
	got := folderTile(du.Report{Places: []du.Found{{Bytes: 1}, {
		Bytes:   100,
		Folders: []du.Held{{Path: "/app/a/b", Bytes: 30}, {Path: "/app", Bytes: 70}},
		Files:   []du.Held{{Path: "/app/a/b/c", Bytes: 20}, {Path: "/apple", Bytes: 10}},
	}}})
	want := webpage.Tile{Bytes: 101, Tiles: []webpage.Tile{
		{Name: "app", Bytes: 70, Tiles: []webpage.Tile{{Name: "a/b", Bytes: 30, Tiles: []webpage.Tile{{Name: "c", Bytes: 20}}}}},
		{Name: "apple", Bytes: 10},
	}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// TestChart: a peak and a time without samples are still there among many samples.
func TestChart(t *testing.T) {
	t.Parallel()
	var h archive.History
	from := time.Unix(0, 0)
	for i := range 2000 {
		s := history.Sample{At: from.Add(time.Duration(i) * archive.Step), Step: archive.Step, Capacity: history.Amount{Bytes: 10}}
		if i == 333 {
			s.Used.Bytes = 9
		}
		if i < 1000 || i >= 1500 {
			h.Samples = append(h.Samples, s)
		}
	}
	c := webpage.NewPanel(h, from, from.Add(2000*archive.Step), nil).Disks[0].Chart
	if len(c.Times) > 150 || !strings.Contains(fmt.Sprint(c.Used.Bytes), "9") || len(c.Gaps) != 1 || c.Times[c.Gaps[0]] != 15_000_000 {
		t.Errorf("%+v", c)
	}
}

// TestPageSize: 500 pods with five parts each on two disks, a day of history and 100 events fit in
// 300 KB, and no name ends the element that has the data.
func TestPageSize(t *testing.T) {
	t.Parallel()
	now, inodes := time.Now(), uint64(30e6)
	s := view.Status{Kubelet: &view.KubeletStatus{PID: 1, Thresholds: view.ThresholdsOf(assessment.DefaultThresholds()...)}}
	for i, classes := range [][]string{{node.ClassVolumes, node.ClassLogs, node.ClassPods}, {node.ClassContainers, node.ClassSandboxes}} {
		f := view.FilesystemStatus{Disk: node.Disk{Roles: []fsstats.Role{fsstats.NodeFS, fsstats.ImageFS}[i : i+1], Filesystem: fsstats.Filesystem{
			Device: fsstats.Device{Minor: uint32(i)}, CapacityBytes: 500 << 30, UsedBytes: 300 << 30, AvailableBytes: 200 << 30, InodesTotal: &inodes, InodesFree: &inodes,
		}}}
		h := node.Holder{Namespace: "shop", Device: f.Device.String(), Bytes: 600 << 20, Inodes: 3000}
		for _, class := range classes {
			h.Parts = append(h.Parts, node.HeldPart{Class: class, Name: "data", Bytes: 200 << 20, Inodes: 1000})
			f.Classes = append(f.Classes, node.ClassUsage{Class: class, Bytes: 100 << 30, Inodes: 500e3})
		}
		for p := range 500 {
			h.Name = fmt.Sprintf("checkout-worker-7d4b9c6f5-%05d", p)
			s.Holders = append(s.Holders, h)
		}
		s.Filesystems = append(s.Filesystems, f)
	}
	var h archive.History
	for _, sample := range s.Samples(now) {
		sample = sample.Largest(history.KeptOwners)
		for sample.At = now.Add(-defaultPeriod); sample.At.Before(now); sample.At = sample.At.Add(5 * time.Minute) {
			h.Samples = append(h.Samples, sample)
		}
	}
	for range 100 {
		h.Events = append(h.Events, explain.Event{At: now, Deleted: 1, Text: "unused images: 1 of 1 gone, 180.0Mi freed, 180.0Mi expected"})
	}
	html, err := webpage.Page{Title: "</script>", Panels: []webpage.Panel{Panel(s, now, h, now.Add(-defaultPeriod), now)}}.HTML()
	t.Logf("%d bytes", len(html))
	if ends := strings.Count(string(html), "</script>"); err != nil || len(html) > 300_000 || ends != 2 {
		t.Errorf("%v, %d scripts", err, ends)
	}
}
