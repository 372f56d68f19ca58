package ctdconfig

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
)

// peers are containerds that put files of different versions together by different
// rules: the first converts the result by the version of the last file, the second
// does not start if a drop-in is newer than the main file, the third converts each
// file by itself.
var peers = []string{"containerd-2.1", "containerd-2.3.4", "containerd"}

// onEach runs a test with each of them.
func onEach(t *testing.T, run func(t *testing.T, peer string)) {
	t.Helper()
	for _, peer := range peers {
		t.Run(peer, func(t *testing.T) {
			t.Parallel()
			run(t, peer)
		})
	}
}

func (n *node) use(t *testing.T, peer string) *node {
	t.Helper()
	path, err := bin.Path(t.Context(), peer)
	if err != nil {
		t.Fatal(err)
	}
	n.target.Containerd = path
	return n
}

// add writes another drop-in beside cleave's.
func (n *node) add(t *testing.T, name, text string) string {
	t.Helper()
	path := filepath.Join(filepath.Dir(n.o.DropIn), name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// Main files as found on nodes.
const (
	// aks says version 2 but uses the names of version 3.
	aks = "version = 2\noom_score = -999\n" + imports + `
[plugins."io.containerd.cri.v1.images".pinned_images]
sandbox = "registry.example/pause:3.10"
[plugins."io.containerd.cri.v1.runtime".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
[plugins."io.containerd.cri.v1.runtime".containerd.runtimes.runc.options]
SystemdCgroup = true
[metrics]
address = "0.0.0.0:10257"
`
	// short uses the names of version 1, and states no version.
	short = imports + `
oom_score = -999
[plugins.cri]
sandbox_image = "registry.example/pause:3.10"
[plugins.cri.containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
`
)

// TestDropInsChangeNothingElse: with any version of the main file, and any of
// containerd's rules, the snapshotter and the redirect take effect and everything else
// stays.
func TestDropInsChangeNothingElse(t *testing.T) {
	t.Parallel()
	files := map[string]string{"AKS": aks, "no version": short, "version 1": "version = 1\n" + short}
	for name, main := range mains {
		files[name] = main
	}
	onEach(t, func(t *testing.T, peer string) {
		for name, main := range files {
			if peer == "containerd-2.1" && name == "version 4" {
				continue // which it does not know
			}
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				n := newNode(t, main).use(t, peer)
				before, err := n.target.dump(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				if _, err := Write(t.Context(), n.target, n.o); err != nil {
					t.Fatal(err)
				}
				after, err := n.target.dump(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				if differences, err := Verify(before, after, n.o); err != nil || len(differences) > 0 {
					t.Errorf("%v, %q", err, differences)
				}
				dropIn := RedirectBeside(n.target.MainFile)
				r, p, err := ExamineRedirect(t.Context(), n.target, dropIn)
				if err == nil {
					err = p.Err()
				}
				if err != nil {
					t.Fatal(err)
				}
				n.add(t, filepath.Base(dropIn), string(p.Content))
				both, err := n.target.dump(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				if differences, err := VerifyRedirect(after, both, r); err != nil || len(differences) > 0 {
					t.Errorf("redirect: %v, %q", err, differences)
				}
			})
		}
	})
}

// gpu is the drop-in that the GPU operator writes.
const gpu = `version = 3
[plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.nvidia]
runtime_type = "io.containerd.runc.v2"
`

// TestDropInOfOthers: a drop-in of version 3 beside a main file of version 2 disables
// that one's settings up to 2.2, and keeps 2.3.4 from starting. It is named, and the
// advice helps.
func TestDropInOfOthers(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"10-gpu.toml", "99-gpu.toml"} { // before cleave's and after it
		onEach(t, func(t *testing.T, peer string) {
			n := newNode(t, mains["version 2"]).use(t, peer)
			path := n.add(t, name, gpu)
			p, err := Write(t.Context(), n.target, n.o)
			said := strings.Join(p.Notes, "\n")
			if peer == "containerd-2.3.4" {
				if err == nil || !strings.Contains(err.Error(), path+" has version 3") || !strings.Contains(err.Error(), "2.3.5") {
					t.Fatalf("got %v, want the file that is to blame", err)
				}
				said = err.Error()
			} else if err != nil {
				t.Fatal(err)
			}
			sandbox, _ := n.sandbox(t)
			switch peer {
			case "containerd-2.1":
				if sandbox == "registry.example.org/pause:1" || !strings.Contains(said, path+" has version 3") {
					t.Errorf("sandbox image %q, notes %q: want the loss told", sandbox, said)
				}
			case "containerd":
				if sandbox != "registry.example.org/pause:1" || strings.Contains(said, path) {
					t.Errorf("sandbox image %q, notes %q: want nothing told", sandbox, said)
				}
				return
			}
			// Follow the advice.
			n.add(t, name, strings.Replace(gpu, "version = 3", "version = 2", 1))
			if _, err := Write(t.Context(), n.target, n.o); err != nil {
				t.Fatal(err)
			}
			sandbox, dump := n.sandbox(t)
			if sandbox != "registry.example.org/pause:1" || dump.table("plugins", pluginRuntime, "containerd", "runtimes", "nvidia") == nil {
				t.Errorf("after what was advised: sandbox image %q, runtimes %v", sandbox, dump.table("plugins", pluginRuntime, "containerd", "runtimes"))
			}
		})
	}
}

// sandbox is the image that containerd would use for sandboxes.
func (n *node) sandbox(t *testing.T) (string, tree) {
	t.Helper()
	out, err := n.target.dump(t.Context())
	if err != nil {
		return err.Error(), nil
	}
	dump, err := parse("dump", out)
	if err != nil {
		t.Fatal(err)
	}
	image, _ := dump.text("plugins", pluginImages, "pinned_images", "sandbox")
	return image, dump
}

// TestOlderCleavesDropIn: an earlier cleave's drop-in of version 3 beside a main file of
// version 2 disabled that one's settings. The same command repairs it.
func TestOlderCleavesDropIn(t *testing.T) {
	t.Parallel()
	onEach(t, func(t *testing.T, peer string) {
		n := newNode(t, mains["version 2"]).use(t, peer)
		p, err := Make(Facts{Dump: []byte(dumped("3", "")), MainPath: mainFile, Main: []byte(importer)}, n.o)
		if err != nil {
			t.Fatal(err)
		}
		n.add(t, filepath.Base(n.o.DropIn), string(p.Content))
		if p, err = Write(t.Context(), n.target, n.o); err != nil || !p.Replaces {
			t.Fatalf("%+v, %v", p, err)
		}
		if image, _ := n.sandbox(t); image != "registry.example.org/pause:1" {
			t.Errorf("sandbox image %q", image)
		}
	})
}

// TestDockersPackage: the advice for the package's default file is followed step by step,
// until the drop-in is written and the CRI is enabled.
func TestDockersPackage(t *testing.T) {
	t.Parallel()
	onEach(t, func(t *testing.T, peer string) {
		const text = "# as the package leaves it\ndisabled_plugins = [\"cri\"]\n\n#root = \"/var/lib/containerd\"\n#[grpc]\n#  address = \"/run/containerd/containerd.sock\"\n"
		n := newNode(t, text).use(t, peer)
		p, err := Write(t.Context(), n.target, n.o)
		if err == nil || !strings.Contains(err.Error(), "the CRI is switched off") || strings.Contains(err.Error(), "version") {
			t.Fatalf("got %v, want that the CRI is switched off, and nothing of versions", err)
		}
		n.writeMain(t, p.ImportLine+"\n"+strings.Replace(text, `"cri"`, "", 1))
		if _, err := Write(t.Context(), n.target, n.o); err != nil {
			t.Fatal(err)
		}
		if off := n.dump(t).texts("disabled_plugins"); len(off) > 0 {
			t.Errorf("switched off: %v", off)
		}
	})
}

// TestGeneratedFiles: k3s regenerates config.toml from a template at each start, and
// imports its own folder.
func TestGeneratedFiles(t *testing.T) {
	t.Parallel()
	const head = "# File generated by k3s. DO NOT EDIT. Use config-v3.toml.tmpl instead.\nversion = 3\n"
	const runc = "[plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.runc]\nruntime_type = 'io.containerd.runc.v2'\n"
	t.Run("its own folder", func(t *testing.T) {
		t.Parallel()
		n := newNode(t, head+"imports = ['DIR/config-v3.toml.d/*.toml']\n"+runc)
		n.o.DropIn = DropInBeside(n.target.MainFile)
		if want := filepath.Join(filepath.Dir(n.target.MainFile), "config-v3.toml.d", filepath.Base(DefaultDropIn)); n.o.DropIn != want {
			t.Errorf("drop-in %s, want %s", n.o.DropIn, want)
		}
		if _, err := Write(t.Context(), n.target, n.o); err != nil {
			t.Error(err)
		}
	})
	for name, tc := range map[string]struct{ main, want string }{
		"a table twice":      {head + imports + runc + runc, "config.toml:6:2"},
		"its template named": {head + imports + runc + runc, "config-v3.toml.tmpl"},
		"no imports":         {head + runc, "config-v3.toml.tmpl"},
		"a template":         {"{{ template \"base\" . }}\n" + runc, "this is a template"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNode(t, tc.main)
			if _, err := Write(t.Context(), n.target, n.o); err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got %v, want %q in it", err, tc.want)
			}
		})
	}
}

// TestTryingOutLeavesNothing: examining a change modifies no file.
func TestTryingOutLeavesNothing(t *testing.T) {
	t.Parallel()
	n := newNode(t, mains["version 2"])
	n.add(t, "50-more.toml", "version = 2\nimports = [\"../more/*.toml\"]\n")
	list := func() (out []string) {
		err := filepath.WalkDir(filepath.Dir(n.target.MainFile), func(path string, _ os.DirEntry, err error) error {
			out = append(out, path)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	before := list()
	if p, err := Examine(t.Context(), n.target, n.o); err != nil || p.Err() != nil {
		t.Fatal(err, p.Err())
	}
	if diff := cmp.Diff(before, list()); diff != "" {
		t.Errorf("(-before +after):\n%s", diff)
	}
}

// TestServable: before a restart it is known whether the kubelet would have a runtime
// afterwards, also with files that will be deleted.
func TestServable(t *testing.T) {
	t.Parallel()
	const images = "[plugins.'io.containerd.cri.v1.images'.registry]\nconfig_path = '/etc/containerd/certs.d'\n"
	named := "imports = ['DIR/conf.d/99-cleave-snapshotter.toml']\n"
	for name, tc := range map[string]struct{ main, want string }{
		"as it should be":             {"version = 3\n" + imports + images, ""},
		"mirrors beside config_path":  {"version = 3\n" + imports + images + "[plugins.'io.containerd.cri.v1.images'.registry.mirrors.x]\nendpoint = ['y']\n", "exclude each other"},
		"the drop-in is named itself": {"version = 3\n" + named, "99-cleave-snapshotter.toml is named there and is missing"},
		"no file, so its defaults":    {"", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNode(t, tc.main)
			if tc.main == "" {
				n.target.MainFile += ".missing"
			} else {
				n.add(t, filepath.Base(n.o.DropIn), "version = 3\n")
			}
			n.target.With = map[string][]byte{n.o.DropIn: nil} // as after an uninstall
			_, err := Servable(t.Context(), n.target)
			if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got %v, want %q", err, tc.want)
			}
		})
	}
}

func TestMainFileOf(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"containerd": "", "containerd --config /x": "/x", "containerd -c /x --log-level debug": "/x", "containerd --config=/x": "/x",
		"containerd --log-level debug -c": "", "containerd config": "", "": "",
	} {
		if got := MainFileOf(strings.Fields(line)); got != want {
			t.Errorf("%q: %q, want %q", line, got, want)
		}
	}
}

// TestWrittenAnewWithoutImports: a regenerated main file no longer imports the drop-in,
// and containerd silently runs without it.
func TestWrittenAnewWithoutImports(t *testing.T) {
	t.Parallel()
	n := newNode(t, mains["version 3"])
	if said, err := Unread(n.target.MainFile, n.o.DropIn); said != "" || err != nil {
		t.Errorf("before there is a drop-in: %q, %v", said, err)
	}
	if _, err := Write(t.Context(), n.target, n.o); err != nil {
		t.Fatal(err)
	}
	if said, err := Unread(n.target.MainFile, n.o.DropIn); said != "" || err != nil {
		t.Errorf("as it should be: %q, %v", said, err)
	}
	n.writeMain(t, "version = 3\n")
	if said, err := Unread(n.target.MainFile, n.o.DropIn); !strings.Contains(said, "imports = [") || err != nil {
		t.Errorf("after it was written anew: %q, %v", said, err)
	}
}

// TestWhereTheImportLineBelongs: for a generated file the change has to be made in its
// source.
func TestWhereTheImportLineBelongs(t *testing.T) {
	t.Parallel()
	for want, f := range map[string]Facts{
		"add this line before the first table": {},
		"spec.containerd.config":               {Nodeadm: true},
		"/etc/containerd/config-v3.toml.tmpl":  {Main: []byte("# DO NOT EDIT. Use config-v3.toml.tmpl instead.\n")},
		"make the change where it comes from":  {Main: []byte("# Generated by something\n")},
	} {
		f.MainPath = mainFile
		if line, hint := f.importLine(tree{}, DefaultDropIn); !strings.Contains(hint, want) || line == "" {
			t.Errorf("got %q, want %q in it", hint, want)
		}
	}
}

// TestByteOrderMark: containerd rejects a file with this invisible mark. cleave names both.
func TestByteOrderMark(t *testing.T) {
	t.Parallel()
	onEach(t, func(t *testing.T, peer string) {
		for _, mark := range []string{"\xef\xbb\xbf", "\xff\xfe", "\xfe\xff"} {
			inMain, inDropIn := newNode(t, mark+mains["version 3"]), newNode(t, mains["version 3"])
			for path, n := range map[string]*node{inMain.target.MainFile: inMain, inDropIn.add(t, "10-gpu.toml", mark+gpu): inDropIn} {
				if _, err := n.use(t, peer).target.dump(t.Context()); err == nil {
					t.Errorf("containerd accepts %q in %s", mark, path)
				}
				_, write := Write(t.Context(), n.target, n.o)
				_, restart := Servable(t.Context(), n.target)
				for _, err := range []error{write, restart} {
					if err == nil || !strings.Contains(err.Error(), path+":1:1") || !strings.Contains(err.Error(), "byte order mark") {
						t.Errorf("%q in %s: got %v", mark, path, err)
					}
				}
			}
		}
	})
}
