package e2enode

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/cleave-cri/cleave/lab/image"
)

// Files in an image that does not run. The spec that needs inodes back from images pulls many, but
// so fast that the kubelet may not have counted them when the spec sets its threshold. So its node
// has crowdedImage from the start.
const (
	usualFiles, crowdedFiles = 1000, 15_000
	crowdedImage             = "crowded:1"
)

// images is a registry that makes each image when it is first asked for: the suite does not list
// all that it pulls.
type images struct {
	// address is the registry's, on the loopback.
	address string
	// pause and busybox are the suite's names for the images that run.
	pause, busybox string
	// byDigest are names with the digests of real images, which no other image can have.
	byDigest []string

	registry *image.Registry
	shell    string

	mu   sync.Mutex
	made map[string]bool // guarded by mu
}

// serveImages starts the registry for a program of the suite.
func serveImages(t *testing.T, suite string) *images {
	t.Helper()
	listed, err := exec.CommandContext(t.Context(), suite, "--list-images").Output()
	check(t, err)
	named := func(repository string) string {
		t.Helper()
		all := slices.DeleteFunc(strings.Fields(string(listed)), func(name string) bool { return !strings.HasPrefix(path.Base(name), repository+":") })
		if len(all) == 0 {
			t.Fatalf("the suite lists no image %s:\n%s", repository, listed)
		}
		return slices.Max(all)
	}
	shell, err := os.ReadFile("testdata/sh")
	check(t, err)
	im := &images{pause: named("pause"), busybox: named("busybox"), shell: string(shell), made: map[string]bool{}}
	im.byDigest, err = namesByDigest(suite, im.busybox[:strings.LastIndex(im.busybox, ":")])
	check(t, err)
	im.registry, err = image.Serve(t.Context())
	check(t, err)
	behind := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: im.registry.Addr()})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		repository, tag, isManifest := strings.Cut(strings.TrimPrefix(r.URL.Path, "/v2/"), "/manifests/")
		if isManifest && !strings.Contains(tag, ":") {
			if err := im.make(t.Context(), r.URL.Query().Get("ns")+"/"+repository+":"+tag); err != nil {
				t.Error(err)
			}
		}
		behind.ServeHTTP(w, r)
	}))
	t.Cleanup(func() {
		server.Close()
		check(t, im.registry.Close())
	})
	im.address = server.Listener.Addr().String()
	return im
}

// namesByDigest finds the names that a program has for images of a repository by their digest.
func namesByDigest(program, repository string) ([]string, error) {
	content, err := os.ReadFile(program)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, name := range regexp.MustCompile(regexp.QuoteMeta(repository)+`@sha256:[0-9a-f]{64}`).FindAll(content, -1) {
		names = append(names, string(name))
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// make pushes an image, unless that has been done.
func (im *images) make(ctx context.Context, name string) error {
	im.mu.Lock()
	defer im.mu.Unlock()
	if im.made[name] {
		return nil
	}
	var made v1.Image
	var err error
	switch {
	case name == im.pause:
		made, err = image.Pause(ctx)
	case strings.HasPrefix(path.Base(name), "busybox:"):
		made, err = image.Busybox(ctx, image.Config{Programs: map[string]string{"/bin/sh": im.shell}, Labels: map[string]string{"name": name}})
	case path.Base(name) == crowdedImage:
		made, err = image.Payload(name, []image.Layer{{Name: name, Files: crowdedFiles}})
	default:
		made, err = image.Payload(name, []image.Layer{{Name: name, Bytes: 64 << 10, Files: usualFiles}})
	}
	if err == nil {
		_, err = im.registry.Push(ctx, name, made)
	}
	if err != nil {
		return fmt.Errorf("make the image %s: %w", name, err)
	}
	im.made[name] = true
	return nil
}

// pull is a script that gives a node the images that the specs expect there: those that run, and
// unused ones to be collected. An image that is named by a digest gets that name by hand, and is
// pinned, because it could not be pulled again.
func (im *images) pull(manyFiles bool) string {
	repository := path.Dir(im.busybox)
	script := "for name in " + im.pause + " " + im.busybox + " " + repository + "/{unused:1,unused:2,by-digest:1}; do crictl pull $name; done\n"
	if manyFiles {
		script += "crictl pull " + repository + "/" + crowdedImage + "\n"
	}
	for _, name := range im.byDigest {
		script += "ctr -n k8s.io images tag " + repository + "/by-digest:1 " + name + "\n" +
			"ctr -n k8s.io images label " + name + " io.cri-containerd.pinned=pinned\n"
	}
	return script
}
