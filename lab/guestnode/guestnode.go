// Package guestnode makes a node like those in production: systemd as PID 1, the systemd cgroup
// driver, containerd with its usual unit, and cleave's snapshotter and proxy as units in front of
// it, with image layers and writable layers on disks of their own. Images are passed in as files,
// because the only network is the node's own loopback.
//
// Boot makes it in a machine of lab/nspawn. Prepare makes it in a guest, which is much slower, for
// tests of project quota, the controllers of cgroup v2, device mapper and power cuts.
//
// AddKubernetes adds etcd, an API server and the kubelet, AddCRIO makes it a node in mode crio;
// other programs, units and files can be passed in, too.
package guestnode

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/guest"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/systemd"
)

// Images that every node has.
const (
	PauseImage   = "registry.k8s.io/pause:3.10"
	BusyboxImage = "docker.io/library/busybox:1"
)

// Disks of every node, mounted below /mnt. The containers' disk has folders kubelet and pods for a
// kubelet that keeps its files and the pods' logs there.
const (
	ImagesDisk     = "images"
	ContainersDisk = "containers"
)

// PackagesDir is the folder for packages in a guest that is to install them.
const PackagesDir = "/opt/packages"

// ReleasesDir is the folder for released programs in a guest that is to run one of them, each under
// its name.
const ReleasesDir = "/opt/releases"

// diskBytes is the size of each of the disks; the files are sparse.
const diskBytes = 2 << 30

//go:embed units
var units embed.FS

// Options of a node.
type Options struct {
	// Containerd, Shim, Ctr and Crictl are the paths of the programs to pass in.
	Containerd, Shim, Ctr, Crictl string
	// Cleave is the path of a cleave built by BuildCleave.
	Cleave string
	// Programs are additional programs, by their name in /usr/local/bin.
	Programs map[string]string
	// Files are additional files, by absolute path in the guest: units, configurations. They
	// replace the node's own.
	Files map[string]guest.File
	// ContainersFS is the filesystem of the containers' disk, with project quota: ext4 (the
	// default) or xfs.
	ContainersFS disk.FS
	// Plain makes a node without an active cleave: containerd alone, with its own snapshotter.
	// cleave's program and configuration are installed, and its disks are mounted.
	Plain bool
	// Configure changes cleave's configuration; nil means no change.
	Configure func(*config.Config)
	// Command is a shell script that runs when the node is up: all units active, images imported.
	Command string
}

// Prepare makes the guest.Options for a node; System and Limit are left to the caller. Temporary
// files are in dir.
func Prepare(ctx context.Context, dir string, o Options) (guest.Options, error) {
	files, err := o.files(ctx, dir)
	if err != nil {
		return guest.Options{}, err
	}
	containers := disk.Spec{Name: ContainersDisk, SizeBytes: diskBytes, FS: o.ContainersFS}
	if containers.FS != disk.XFS { // which needs only a mount option for it
		containers.MkfsArgs = []string{"-O", "quota,project", "-E", "quotatype=prjquota"}
	}
	return guest.Options{
		Command:   setUpGuest + o.start(),
		Files:     files,
		MemoryMiB: 3072, // only what is used is allocated; an API server and a kubelet need more than the rest
		Disks: []disk.Spec{
			{Name: ImagesDisk, SizeBytes: diskBytes, FS: disk.XFS},
			containers,
		},
	}, nil
}

// files are what is passed in: below root the node's files, below images its images.
func (o Options) files(ctx context.Context, dir string) (map[string]guest.File, error) {
	files := map[string]guest.File{}
	root := func(name string, f guest.File) { files[path.Join("root", name)] = f }
	for name, program := range map[string]string{
		"containerd": o.Containerd, "containerd-shim-runc-v2": o.Shim, "ctr": o.Ctr, "crictl": o.Crictl, "cleave": o.Cleave,
	} {
		if program == "" {
			return nil, fmt.Errorf("prepare a node: no path of %s is given", name)
		}
		root("usr/local/bin/"+name, guest.File{Path: program})
	}
	for name, program := range o.Programs {
		root("usr/local/bin/"+name, guest.File{Path: program})
	}
	if err := addUnits(root, o.Plain); err != nil {
		return nil, err
	}
	cleave, err := cleaveConfig(o.Configure)
	if err != nil {
		return nil, err
	}
	root("etc/cleave/config.yaml", guest.File{Content: cleave, Mode: 0o600})
	root("etc/containerd/config.toml", guest.File{Content: []byte(containerdConfig)})
	root("etc/crictl.yaml", guest.File{Content: []byte(crictlConfig)})
	for name, f := range o.Files {
		if !path.IsAbs(name) || path.Clean(name) != name {
			return nil, fmt.Errorf("prepare a node: file %q: the path must be absolute and clean", name)
		}
		root(name, f)
	}
	return files, addImages(ctx, dir, files)
}

// setUpGuest gives a guest the files and disks that a machine boots with. The script ends with the
// first step that fails, which is then the last output.
const setUpGuest = `set -eu
PATH=/usr/local/bin:$PATH
set -x
cp -r --preserve=mode root/. /
mkdir -p /mnt/images /mnt/containers
mount /dev/disk/by-id/virtio-images /mnt/images
mount -o prjquota /dev/disk/by-id/virtio-containers /mnt/containers
systemctl daemon-reload
`

// start is a script that makes the node with the commands that an operator uses.
func (o Options) start() string {
	const folders = `mkdir -p /var/lib/kubelet /var/log/pods /run/cleave
mkdir /mnt/images/cleave /mnt/containers/cleave /mnt/containers/kubelet /mnt/containers/pods
`
	if o.Plain {
		return folders + startPlain + o.Command
	}
	return folders + startAll + o.Command
}

// startAll starts everything on the node, startPlain what runs on a node without cleave.
const (
	startAll = `cleave snapshotter init
cleave containerd-config --write
systemctl start cleave-snapshotter containerd cleave
for image in images/*.tar; do
	ctr --namespace k8s.io images import --snapshotter cleave "$image"
done
set +x
`
	startPlain = `systemctl start containerd
for image in images/*.tar; do
	ctr --namespace k8s.io images import "$image"
done
set +x
`
)

// containerdConfig is a typical operator's configuration: the default, with the systemd driver. A
// machine may lack the capability to lower a process's OOM score.
const containerdConfig = `version = 3
imports = ["/etc/containerd/conf.d/*.toml"]

[plugins.'io.containerd.cri.v1.images'.pinned_images]
sandbox = "` + PauseImage + `"

[plugins.'io.containerd.cri.v1.runtime']
restrict_oom_score_adj = true

[plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"

[plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.runc.options]
SystemdCgroup = true
`

// crictlConfig: two seconds, crictl's default, are too short in a guest, and would leave half-made
// pods behind.
const crictlConfig = `runtime-endpoint: unix:///run/cleave/cleave.sock
image-endpoint: unix:///run/cleave/cleave.sock
timeout: 60
`

func cleaveConfig(change func(*config.Config)) ([]byte, error) {
	cfg := config.Default()
	cfg.Snapshotter.ImageRoot = "/mnt/" + ImagesDisk + "/cleave"
	cfg.Snapshotter.ContainerRoot = "/mnt/" + ContainersDisk + "/cleave"
	cfg.Measure.MaxCorePercent = 100
	if change != nil {
		change(&cfg)
	}
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("configure cleave: %w", err)
	}
	return cfg.YAML()
}

// addUnits adds cleave's own units as in the packages, adapted to the program's path in a guest,
// and containerd's.
func addUnits(root func(string, guest.File), plain bool) error {
	own, err := systemd.Units("/usr/local/bin/cleave")
	if err != nil {
		return err
	}
	for _, f := range own {
		if !plain {
			root("etc/systemd/system/"+f.Name, guest.File{Content: f.Content})
		}
	}
	return fs.WalkDir(units, "units", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := units.ReadFile(name)
		root("etc/systemd/system/"+path.Base(name), guest.File{Content: content})
		return err
	})
}

// Images are those that every node has, by name.
func Images(ctx context.Context) (map[string]v1.Image, error) {
	pause, err := image.Pause(ctx)
	if err != nil {
		return nil, err
	}
	busybox, err := image.Busybox(ctx, image.Config{})
	return map[string]v1.Image{PauseImage: pause, BusyboxImage: busybox}, err
}

func addImages(ctx context.Context, dir string, files map[string]guest.File) error {
	images, err := Images(ctx)
	if err != nil {
		return err
	}
	for ref, img := range images {
		name := strings.NewReplacer("/", "_", ":", "_").Replace(ref) + ".tar"
		if err := image.Save(filepath.Join(dir, name), ref, img); err != nil {
			return err
		}
		files["images/"+name] = guest.File{Path: filepath.Join(dir, name), Mode: 0o644}
	}
	return nil
}

// BuildCleave builds the program as it is shipped, so that it runs in any root, and returns its
// path. Build tags become part of its name.
func BuildCleave(ctx context.Context, dir string, tags ...string) (string, error) {
	program := filepath.Join(dir, strings.Join(append([]string{"cleave"}, tags...), "-"))
	return program, build(ctx, "go", "build", "-trimpath", "-ldflags", "-s -w", "-tags", strings.Join(tags, ","), "-o", program, "github.com/cleave-cri/cleave/cmd/cleave")
}

// BuildTest builds the tests of a package as a program that runs in any root, and returns its path.
func BuildTest(ctx context.Context, dir, pkg string) (string, error) {
	program := filepath.Join(dir, path.Base(pkg)+".test")
	return program, build(ctx, "go", "test", "-c", "-ldflags", "-s -w", "-o", program, pkg)
}

func build(ctx context.Context, command ...string) error {
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Env = append(slices.DeleteFunc(os.Environ(), func(e string) bool { return strings.HasPrefix(e, "CGO_ENABLED=") }), "CGO_ENABLED=0")
	out, err := cmd.CombinedOutput()
	if err != nil {
		return errors.Join(fmt.Errorf("%s: %w", strings.Join(command, " "), err), errors.New(strings.TrimSpace(string(out))))
	}
	return nil
}
