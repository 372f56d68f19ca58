package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/cleave-cri/cleave/lab/cachedir"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

const (
	// appsImage is busybox and the programs of appsPackages.
	appsImage    = "images.test/apps:1"
	appsPackages = "postgresql sqlite3 aria2 rsyslog python3"
	// packApps prints an archive of only what the cases run, because every node unpacks it.
	packApps = `programs=$(echo /usr/bin/{tar,setpriv,sqlite3,aria2c,python3} /usr/sbin/rsyslogd /usr/lib/*/rsyslog/{lm*,imptcp.so} \
	/usr/lib/postgresql/*/{bin/{postgres,initdb,psql,pgbench},lib/{plpgsql,dict_snowball}.so} /usr/lib/python3.*/lib-dynload/mmap*)
tar --create --dereference $programs $(ldd $programs | grep -oP '\s\K/\S+' | sort -u) /usr/share/postgresql /usr/lib/python3.*/{os.py,encodings}`
)

// pushApps puts appsImage into the cluster's registry.
func (b *testbed) pushApps(ctx context.Context, progress io.Writer) error {
	layer, err := appsLayer(ctx, b.lab, progress)
	if err != nil {
		return fmt.Errorf("make image %s: %w", appsImage, err)
	}
	apps, err := image.Busybox(ctx, image.Config{})
	if err != nil {
		return err
	}
	if apps, err = mutate.AppendLayers(apps, static.NewLayer(layer, types.DockerUncompressedLayer)); err != nil {
		return err
	}
	_, err = b.Registry.Push(ctx, appsImage, apps)
	return err
}

// appsLayer returns the archive of packApps, from the cache if it is there.
func appsLayer(ctx context.Context, run *cleanup.Run, progress io.Writer) ([]byte, error) {
	cache, err := cachedir.For("apps")
	if err != nil {
		return nil, err
	}
	packages := strings.Fields(appsPackages)
	recipe := rootfs.Recipe{Release: rootfs.Debian12, Packages: packages}
	file := filepath.Join(cache, recipe.Key(packApps)+".tar")
	if layer, err := os.ReadFile(file); !errors.Is(err, os.ErrNotExist) {
		return layer, err
	}
	fmt.Fprintf(progress, "apps: making an image with %s; a minute, then it is cached\n", appsPackages)
	tree := filepath.Join(run.Dir(), "apps")
	if err := recipe.Make(ctx, tree, append(run.Env(), "TMPDIR="+run.Dir())); err != nil {
		return nil, err
	}
	archive, err := rootfs.Output(ctx, tree, run.Env(), "chroot", tree, "bash", "-ec", packApps)
	if err != nil {
		return nil, err
	}
	layer, part := []byte(archive), fmt.Sprint(file, ".", os.Getpid())
	if err := errors.Join(os.MkdirAll(cache, 0o755), os.WriteFile(part, layer, 0o644)); err != nil {
		return nil, err
	}
	return layer, os.Rename(part, file)
}
