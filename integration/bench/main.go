// Command bench measures what cleave costs, as ratios between calls made directly and through it,
// interleaved in one run, and prints one line per figure:
//
//	BENCH <name> <value> <unit>
//
// Times vary from machine to machine and from run to run; only ratios and medians of interleaved
// calls are comparable. It needs root.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/lab/cleanup"
)

func main() {
	cleanup.Main()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	cleave := flags.String("cleave", "bin/cleave", "the program to measure")
	scale := flags.Float64("scale", 1, "how many calls, relative to the usual number")
	also := flags.String("also", "", "another build of it, measured beside the first in the same run")
	only := flags.String("only", "", "which parts to measure; without it all")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if slices.Contains([]string{"proxy", "redirect", "snapshotter"}, flags.Arg(0)) {
		warnIfShort(os.TempDir())
	}
	switch flags.Arg(0) {
	case "proxy":
		return benchProxy(ctx, *cleave, *also, *scale, parts(*only, "version,list100,stats100,standin,memory,list500k"))
	case "redirect":
		return benchRedirect(ctx, *cleave, *scale)
	case "snapshotter":
		return benchSnapshotter(ctx, *cleave, *scale, parts(*only, "unpack_sequential,unpack_parallel,create,usage,unmount"))
	case "prune":
		return benchPrune(ctx, *cleave)
	case "fill":
		return benchFill(ctx, *cleave, *also, *scale)
	case "walk":
		return benchWalk(ctx, *cleave, *also, *scale, parts(*only, "ext4,xfs,ext4.aged,ext4.slow,xfs.slow"))
	case "large-disk":
		return benchLargeDisk(ctx, *cleave, parts(*only, "20"))
	case "page":
		return writePage("docs/performance.md", flags.Arg(1), flags.Arg(2))
	case helperRelay:
		return serveTypedRelay(ctx, flags.Arg(1), flags.Arg(2))
	case helperBytes:
		return serveByteRelay(ctx, flags.Arg(1), flags.Arg(2))
	case helperReplay:
		return serveReplay(ctx, flags.Arg(1))
	default:
		return errors.New("say what to measure: proxy, redirect, snapshotter, prune, fill, walk or large-disk")
	}
}

// warnIfShort says if the nodes' disk is below the kubelet's default threshold for images. cleave
// then looks for the largest folders of the whole machine, while it is measured.
func warnIfShort(dir string) {
	const percent = 15
	if f, err := fsstats.NewProber().FilesystemOf(dir); err == nil && f.AvailableBytes < f.CapacityBytes/100*percent {
		fmt.Fprintf(os.Stderr, "bench: less than %d %% of the disk of %s is free, so cleave searches it and the figures are too high: free some, or set TMPDIR\n", percent, dir)
	}
}

// parts are the requested parts, or all.
func parts(asked, all string) []string { return strings.Split(cmp.Or(asked, all), ",") }

// report prints one figure.
func report(name string, value float64, unit string) {
	fmt.Printf("BENCH %s %.4g %s\n", name, value, unit)
}
