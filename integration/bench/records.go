package main

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"
)

// recordsBytes is the size of the file that is read.
const recordsBytes = 50_000_000

// crowded is a node with 110 pods whose disk a process of the host fills.
const crowded = `version: 1
title: A process of the host fills the disk of 110 pods
lasts: 10m
filesystems:
  root: {size: 100Gi, inodes: 6553600, used: 60Gi}
layout: {nodefs: root, imagefs: root, containerfs: root}
images:
  app: {layers: {base: 2Gi}}
pods:
  small:
    count: 110
    containers:
      app: {image: app, writes: [{to: layer, atOnce: 100Mi}]}
host:
  backup: {on: root, writes: {from: 1m, bytesPerSecond: 200Mi, atMost: 24Gi}}
`

// benchRecords measures the commands that read a file of records, beside a bare read of it.
func benchRecords(ctx context.Context, cleave string) (err error) {
	dir, err := os.MkdirTemp("", "cleave-bench-")
	if err != nil {
		return err
	}
	scenario, file := filepath.Join(dir, "crowded.yaml"), filepath.Join(dir, "records.jsonl")
	defer func() { err = errors.Join(err, os.Remove(scenario), os.Remove(file), os.Remove(dir)) }()
	if err := os.WriteFile(scenario, []byte(crowded), 0o600); err != nil {
		return err
	}
	if _, _, err := timed(ctx, cleave, "simulate", scenario, "--profile", "kubelet", "--record", file); err != nil {
		return err
	}
	records, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	records = bytes.Repeat(records, recordsBytes/len(records)+1)[:recordsBytes]
	if err := os.WriteFile(file, records[:1+bytes.LastIndexByte(records, '\n')], 0o600); err != nil {
		return err
	}
	for _, command := range [][]string{{cleave, "explain"}, {cleave, "replay"}, {"wc", "-l"}} {
		var took []time.Duration
		for range 3 {
			d, _, err := timed(ctx, append(command, file)...)
			if err != nil {
				return err
			}
			took = append(took, d)
		}
		name := command[1]
		if command[0] != cleave {
			name = "read"
		}
		report("records."+name+"_seconds", median(took).Seconds(), "s")
	}
	return nil
}
