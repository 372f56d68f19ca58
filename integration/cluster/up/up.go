package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/nspawn"
	"github.com/cleave-cri/cleave/lab/wait"
)

type options struct {
	dir, version, config, kubelet string
	withCleave, plain             int
	rootMiB, secondMiB            int64
}

func parse(args []string) (o options, err error) {
	flags := flag.NewFlagSet("up", flag.ExitOnError)
	flags.StringVar(&o.version, "version", "1.34", "the version of Kubernetes: 1.34, or 1.38 for its release candidate")
	flags.IntVar(&o.withCleave, "cleave", 1, "how many nodes have cleave: cleave1, cleave2 and so on")
	flags.IntVar(&o.plain, "plain", 1, "how many nodes have none: plain1, plain2 and so on")
	flags.Int64Var(&o.rootMiB, "disk", 2048, "the size of their root disks, in MiB")
	flags.Int64Var(&o.secondMiB, "second-disk", 0, "the size of a disk at /mnt/second, in MiB; 0 for none")
	flags.StringVar(&o.config, "config", cluster.Config, "the text of cleave's configuration")
	flags.StringVar(&o.kubelet, "kubelet", "", "lines for the configuration of all kubelets")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if flags.NArg() != 1 {
		return o, errors.New("usage: up [flags] FOLDER; -help lists the flags")
	}
	o.dir, err = filepath.Abs(flags.Arg(0))
	return o, err
}

func run(ctx context.Context, args []string, out io.Writer) (err error) {
	o, err := parse(args)
	if err != nil {
		return err
	}
	share := filepath.Join(o.dir, "share")
	if err := os.MkdirAll(share, 0o755); err != nil {
		return err
	}
	programs, err := cluster.Programs(ctx, out, o.version)
	if err != nil {
		return err
	}
	lab, err := cleanup.StartRun(ctx, cleanup.Options{Log: out})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lab.Close(context.WithoutCancel(ctx))) }()
	c, err := kubeadm.Init(ctx, lab, kubeadm.Options{
		Programs: programs, Kubelet: o.kubelet, Progress: out,
		Binds: []nspawn.Bind{{Host: share, Machine: "/share", Writable: true}},
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Registry.Close()) }()
	nodes, err := join(ctx, c, lab.Dir(), o)
	if err != nil {
		return err
	}
	s := scripts{dir: o.dir, written: map[string]string{}}
	defer func() { err = errors.Join(err, s.remove()) }()
	if err := errors.Join(s.write("kubectl", execLine(c.Outside(programs.Kubectl))), s.write("outside", execLine(c.Outside())), s.follow(nodes)); err != nil {
		return err
	}
	fmt.Fprintf(out, "The cluster is up; try %s get nodes. Pods can use the image %s. Interrupt process %d to remove it all.\n",
		filepath.Join(o.dir, "kubectl"), kubeadm.Busybox, os.Getpid())
	_ = wait.Poll(ctx, time.Second, nil, func() bool { err = s.follow(nodes); return err != nil }) //nolint:errcheck // the interrupt is the normal end
	return err
}

// join adds the workers and returns all nodes. cleave is built in dir.
func join(ctx context.Context, c *kubeadm.Cluster, dir string, o options) (_ []*kubeadm.Node, err error) {
	var cleave string
	if o.withCleave > 0 {
		if cleave, err = cluster.Cleave(ctx, dir); err != nil {
			return nil, err
		}
	}
	nodes := make([]*kubeadm.Node, o.withCleave+o.plain)
	group, ctx := errgroup.WithContext(ctx)
	for i := range nodes {
		node := kubeadm.NodeOptions{Name: fmt.Sprint("cleave", i+1), RootBytes: o.rootMiB << 20}
		if i >= o.withCleave {
			node.Name = fmt.Sprint("plain", i+1-o.withCleave)
		}
		if o.secondMiB > 0 {
			node.Disks = map[string]disk.Spec{"/mnt/second": {SizeBytes: o.secondMiB << 20}}
		}
		group.Go(func() (err error) {
			if nodes[i], err = c.Join(ctx, node); err != nil || i >= o.withCleave {
				return err
			}
			return nodes[i].InstallCleave(ctx, cleave, o.config)
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	return append(nodes, c.ControlPlane), nil
}

// scripts are the shell scripts in a folder, and their text by name.
type scripts struct {
	dir     string
	written map[string]string
}

// follow keeps the script of each node current: a reboot gives the node another process.
func (s scripts) follow(nodes []*kubeadm.Node) error {
	for _, node := range nodes {
		text := "echo " + node.Name + " is not running >&2; exit 1"
		if pid, err := node.PID(); err == nil {
			text = "[ $# -gt 0 ] || set -- bash\n" + execLine(nspawn.Enter(pid, "TERM=xterm"))
		}
		if err := s.write(node.Name, text); err != nil {
			return err
		}
	}
	return nil
}

// execLine runs args and the script's own arguments.
func execLine(args []string) string { return "exec '" + strings.Join(args, "' '") + `' "$@"` }

func (s scripts) write(name, text string) error {
	if s.written[name] == text {
		return nil
	}
	s.written[name] = text
	return os.WriteFile(filepath.Join(s.dir, name), []byte("#!/bin/sh\n"+text+"\n"), 0o700)
}

func (s scripts) remove() (err error) {
	for name := range s.written {
		err = errors.Join(err, os.Remove(filepath.Join(s.dir, name)))
	}
	return err
}
