// Command demo plays docs/lab/demo.yaml as `cleave lab run` does: two disks, a real containerd, cleave
// in front, and pods that write known amounts. Meanwhile it asks for those amounts with and without
// cleave, and compares the answers with du.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/cleave-cri/cleave/lab/scenarionode"
)

func main() {
	scenarionode.Main()
	var o options
	flag.StringVar(&o.cleave, "cleave", "bin/cleave", "the cleave `program` to show")
	flag.StringVar(&o.file, "scenario", "docs/lab/demo.yaml", "the scenario `file` that is played")
	flag.BoolVar(&o.keep, "keep", false, "leave the node running and print the commands to use it")
	flag.BoolVar(&o.down, "down", false, "remove what earlier runs have left running: all, or the given folders")
	flag.Parse()
	o.folders = flag.Args()

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	context.AfterFunc(ctx, stop) // a second Ctrl-C ends this program at once; lab/cleanup removes the rest
	err := run(ctx, o, os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "demo:", err)
		os.Exit(1)
	}
}
