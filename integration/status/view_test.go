package status

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	nodestate "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/lab/browser"
)

const (
	// viewEnv is the folder for screenshots, and switches on the tests that need Chromium.
	viewEnv = "CLEAVE_VIEW"

	markup   = `<img src=x onerror=alert(1)>`
	manyPods = 500
)

func chromium(t *testing.T) *browser.Tab {
	t.Helper()
	if os.Getenv(viewEnv) == "" {
		t.Skip("needs Chromium: `make test-view` runs it")
	}
	return browser.Start(t)
}

// view starts `cleave view` on a free port, and returns the link that it prints.
func (n *fullNode) view(t *testing.T) (link string, _ *os.Process) {
	t.Helper()
	cmd := testnode.Command(t.Context(), n.Cleave, "view", "--address", "localhost:0")
	cmd.Env, cmd.Stderr = append(os.Environ(), n.Run.Env()...), os.Stderr
	out, err := cmd.StdoutPipe()
	testnode.Must(t, err, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) //nolint:errcheck // killed
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if link = strings.TrimSpace(lines.Text()); strings.HasPrefix(link, "http://") {
			return link, cmd.Process
		}
	}
	t.Fatal("cleave view printed no link")
	return "", nil
}

// screenshots takes them in both themes and widths, and checks that the page fits each.
func screenshots(t *testing.T, b *browser.Tab, name string) {
	t.Helper()
	backgrounds := map[string]bool{}
	for _, theme := range []string{"dark", "light"} {
		for _, width := range []int{360, 1440} {
			b.Screen(width, theme)
			b.Screenshot(filepath.Join(os.Getenv(viewEnv), fmt.Sprintf("%s-%s-%d.png", name, theme, width)))
			if got := browser.Eval[int](b, "document.documentElement.scrollWidth"); got > width {
				t.Errorf("%s is %d pixels wide on a screen of %d", name, got, width)
			}
		}
		backgrounds[browser.Eval[string](b, "getComputedStyle(document.body).backgroundColor")] = true
	}
	if len(backgrounds) != 2 {
		t.Error("both themes look the same")
	}
}

// onlyFrom checks where the requests since the last check went.
func onlyFrom(t *testing.T, b *browser.Tab, prefix string) {
	t.Helper()
	if len(b.Requested) == 0 || slices.ContainsFunc(b.Requested, func(url string) bool { return !strings.HasPrefix(url, prefix) && url != "data:," }) {
		t.Errorf("the page at %s requested %q", prefix, b.Requested)
	}
	b.Requested = nil
}

// TestViewOfAFillingNode opens the page once, and watches a pod fill the disk.
func TestViewOfAFillingNode(t *testing.T) {
	b := chromium(t)
	n, ctx := start(t, "node"), t.Context()
	link, server := n.view(t)
	b.Open(link)
	b.Shows("dl", "No disk is short")
	root := n.Disks["node"].Path()
	testnode.Must(t, os.Mkdir(filepath.Join(root, "srv"), 0o700), os.WriteFile(filepath.Join(root, "srv", "backup"), make([]byte, 30<<20), 0o600))
	n.schedule(t, "db", "100Mi", "fallocate -l 60M /data/wal"+stay)
	n.schedule(t, "thumbs", "0", "mkdir -p /app/cache /app/tmp; sleep 10; fallocate -l 40M /app/tmp/upload; for i in $(seq 10); do sleep 5; fallocate -l 20M /app/cache/$i.jpg; done"+stay)
	b.Shows(".row", "shop/db 60.0Mi")
	testnode.Must(t, n.Cleave.Stop(ctx))
	b.Shows(".problem", "cleave is not running")
	testnode.Must(t, n.Cleave.Start(ctx))
	b.Shows("dt.warning:first-child", "SOON")
	b.Shows(".row", "shop/thumbs 240.")
	b.Shows("dt.grave:first-child", "SHORT")
	b.Shows(".legend li", "shop/thumbs 240.")
	b.Shows("dl", "WHO shop/thumbs 240.")
	b.Shows("dl", "/srv/backup 30.0Mi")
	b.Shows(".next", "the kubelet deletes dead containers")
	var st syscall.Statfs_t
	testnode.Must(t, syscall.Statfs(root, &st))
	free, capacity := st.Bavail*uint64(st.Bsize), st.Blocks*uint64(st.Bsize)
	b.Shows(".short", fmt.Sprintf("%s free of %s the kubelet evicts below %s", termtext.Bytes(free), termtext.Bytes(capacity), termtext.Bytes(capacity*4/10)))
	const plot = `document.querySelector('.plot')`
	b.Until(plot + `.querySelectorAll('.mark.started[title*="cleave"]').length === 2 && ` + plot + `.querySelector('polyline.kubelet')`)
	screenshots(t, b, "view")

	for _, tile := range []string{"shop/thumbs", "writable layer", "app", "cache 200.0Mi"} {
		b.Click(".tile", tile)
	}
	b.Shows(".tile", "7.jpg 20.0Mi")
	screenshots(t, b, "folders")
	for range 4 {
		b.Press("Escape")
	}
	b.TabTo(".row", "no owner")
	b.Press("Enter")
	b.Shows(".row", "srv/backup 30.0Mi")
	b.TabTo(".plot", "")
	b.Press("Home")
	b.Shows(".legend li", "shop/thumbs")
	b.Until("!document.querySelector('.legend').innerText.includes('240.')")
	b.Press("End")
	b.Click("button", "Kinds")
	b.Shows(".legend li", "pods' volumes 60.0Mi")
	b.Until("document.querySelectorAll('.plot').length === 1") // the disk of containerd's state has room
	b.Click(".folded button", "over time")
	b.Until("document.querySelectorAll('.plot').length === 2")
	b.Click("button", "Inodes")
	b.Shows(".free", fmt.Sprintf("free of %d inodes", st.Files))
	testnode.Must(t, server.Signal(syscall.SIGTERM))
	b.Shows("#alert", "These figures are old")
	origin, _, _ := strings.Cut(link, "?")
	onlyFrom(t, b, origin)

	file := filepath.Join(os.Getenv(viewEnv), "timeline.html")
	n.prints(t, "started", "timeline", "--html", file)
	b.Open("file://" + file)
	b.Click(".tile", "shop/db")
	b.Click(".tile", "volume data")
	b.Shows(".tile", "wal 60.0Mi")
}

// TestViewWithReclaim: the page names what cleave would delete, and marks it when it is gone.
func TestViewWithReclaim(t *testing.T) {
	b := chromium(t)
	n := startWith(t, func(c *config.Config) { c.Reclaim.Enabled = true }, "node", "images")
	n.prints(t, "", "pause")
	n.run(t.Context(), t, "crashing", "fallocate -l 50M /core")
	n.prints(t, "container app of shop/crashing", "plan")
	link, _ := n.view(t) // it keeps this plan for a minute
	n.prints(t, "", "resume")
	b.Open(link)
	b.Shows(".next", "cleave deletes container app of shop/crashing")
	b.Shows(".disk", "cleave reclaims below")
	n.prints(t, "", "gc")
	b.Shows(".events li", "deleted dead containers")
	b.Click("#p0-imagefs .row", "images")
	b.Shows(".row", "busybox")
	screenshots(t, b, "reclaim")
}

// addPods adds pods with a volume and a log each, and waits until they are measured. They are only the kubelet's folders.
func (n *fullNode) addPods(t *testing.T) {
	t.Helper()
	cfg := n.Cleave.Config().Filesystems
	for i := range manyPods {
		spec := n.PodSpec(fmt.Sprintf("checkout-worker-7d4b9c6f5-%05d", i))
		spec.UID = fmt.Sprintf("%08d-1111-2222-3333-444455556666", i)
		spec.LogDir = filepath.Join(cfg.Logs, "shop_"+spec.Name+"_"+spec.UID)
		for _, folder := range []string{filepath.Join(cfg.NodeFS, "pods", spec.UID, "volumes", "kubernetes.io~empty-dir", "data"), filepath.Join(spec.LogDir, "app")} {
			testnode.Must(t, os.MkdirAll(folder, 0o755), os.WriteFile(filepath.Join(folder, "0.log"), make([]byte, 1+i*512), 0o600))
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*patience) // measuring has a budget
	defer cancel()
	for measured := 0; measured < manyPods; {
		if !wait.For(ctx, 5*time.Second, nil) {
			t.Fatalf("%d pods are measured", measured)
		}
		holders, err := ask.FetchHolders(t.Context(), api.Socket(n.Cleave.Config().Control.Endpoint.Path()))
		testnode.Must(t, err)
		measured = len(slices.DeleteFunc(holders, func(h nodestate.Holder) bool { return h.UID == "" || h.AtLeast }))
	}
}

// allPods is true when the page has the figures of all pods of addPods.
var allPods = fmt.Sprintf("data.panels[0].disks[0].tiles?.filter(t => t.n?.includes('worker') && t.b && !t.l).length === %d", manyPods)

// TestViewOfManyPods: the treemap leads to each of 500 pods, and names with markup are text.
func TestViewOfManyPods(t *testing.T) {
	b := chromium(t)
	n := start(t, "node")
	n.addPods(t)
	n.run(t.Context(), t, markup, "mkdir '/data/<'; fallocate -l 170M '/data/</script>"+markup+"\u202e'"+stay)
	link, _ := n.view(t)
	b.Open(link)
	b.Until(allPods)
	b.Shows("dl", "</script>"+markup)
	b.Open(link + "&again") // now the names are in the document itself
	b.Shows(".legend", markup)
	screenshots(t, b, "many")
	b.Click(".tile", markup)
	b.Click(".tile", "volume data")
	b.Shows(".tile", "</script>"+markup+`\u202e 170.0Mi`)
	if browser.Eval[bool](b, "document.images.length > 0 || document.scripts.length !== 2") {
		t.Error("a name became an element")
	}
	b.Click("nav button", "/dev/")
	seen := map[string]bool{}
	for {
		for _, title := range browser.Eval[[]string](b, `[...document.querySelectorAll('.tile[title*=worker]')].map(e => e.title)`) {
			seen[strings.Fields(title)[0]] = true
		}
		if !browser.Eval[bool](b, `!!document.querySelector('.tile[title*=smaller]')`) {
			break
		}
		b.Click(".tile[title*=smaller]", "")
	}
	if len(seen) != manyPods {
		t.Errorf("the treemap leads to %d pods", len(seen))
	}
}

// TestViewOfFiles: the pages of simulate, of records and of lab run open without a server.
func TestViewOfFiles(t *testing.T) {
	b := chromium(t)
	const static = "../../bin/cleave" // of `make build`: containers of the lab run it
	open := func(name string, args ...string) {
		t.Helper()
		file := filepath.Join(os.Getenv(viewEnv), name+".html")
		if out, err := exec.CommandContext(t.Context(), static, append(args, "--html", file)...).CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		b.Open("file://" + file)
		screenshots(t, b, name)
		onlyFrom(t, b, "file://"+file)
	}
	const example = "../../docs/examples/inodes.yaml"
	open("simulate", "simulate", example, "--compare")
	b.Until("(([a, b]) => a.offsetTop === b.offsetTop && a.offsetLeft < b.offsetLeft)(document.querySelectorAll('article'))")
	b.Until("[...document.querySelectorAll('article')].map(a => a.querySelectorAll('.events .evicted').length).join() === '2,1'")
	records := filepath.Join(t.TempDir(), "records.jsonl")
	testnode.Must(t, exec.CommandContext(t.Context(), static, "simulate", example, "--profile", "kubelet", "--record", records).Run())
	open("records", "timeline", records)
	b.Shows(".events li", "database")
	b.Shows(".short", "short of inodes")

	peers, err := bin.Get(t.Context(), os.Stderr, "containerd", "shim")
	testnode.Must(t, err)
	open("lab", "lab", "run", "../../docs/lab/images-first.yaml", "--against-sim", "--containerd", peers[0], "--shim", peers[1])
	for _, panel := range []string{"article:first-child", "article:last-child"} {
		b.Shows(panel+" .mark.deleted", "")
		b.Shows(panel+" .legend", "grows")
	}
}
