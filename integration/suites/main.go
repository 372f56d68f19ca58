// Command suites runs the test suites and benchmarks for the Makefile. Each is a row in table.go, suites.go or benchmarks.go.
//
//	go run ./integration/suites              list them, with what they need and how long they take
//	go run ./integration/suites NAME         run one, as `make NAME` does
//	go run ./integration/suites -n NAME      print its variables and commands, as `make -n NAME` does
//
// It runs in the root of the checkout. Variables such as RUNS come from the environment, where make
// puts those of its command line. It imports only the standard library, so that it starts at once.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	r := runner{
		table:     table(),
		toolchain: []string{"go", "run", "./integration/toolchain"},
		getenv:    os.Getenv,
		out:       os.Stdout,
		errs:      os.Stderr,
	}
	err := r.main(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
