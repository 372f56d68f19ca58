// Package docker asks the machine's Docker what it keeps on the disks. It only reads: Docker's own commands delete.
package docker

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cleave-cri/cleave/internal/lib/process"
)

const (
	socket, pidFile = "/run/docker.sock", "/run/docker.pid"
	// apiVersion keeps the form of the answers. A Docker that does not have it is asked without.
	apiVersion = "/v1.44"
	// mostAnswerBytes bounds an answer, and mostNamed the images and containers that are kept.
	mostAnswerBytes, mostNamed = 16 << 20, 3
)

// Usage is what Docker keeps.
type Usage struct {
	// Root is its folder, on Device. ImageDevice has the images, and differs only InContainerd.
	Root         string `json:"root"`
	Device       string `json:"device"`
	ImageDevice  string `json:"imageDevice"`
	InContainerd bool   `json:"inContainerd,omitempty"`
	// Unused counts the images without a container, and UnusedNames has the largest. UnusedBytes is Docker's figure for
	// their layers, as far as it is certain that no other image has them.
	Unused      int      `json:"unused,omitempty"`
	UnusedNames []string `json:"unusedNames,omitempty"`
	UnusedBytes int64    `json:"unusedBytes,omitempty"`
	// CacheBytes is the build cache that neither a build nor an image uses.
	CacheBytes int64 `json:"cacheBytes,omitempty"`
	// Logs are the largest ones.
	Logs []Log `json:"logs,omitempty"`
	// Problem says why figures are missing.
	Problem string `json:"problem,omitempty"`
}

// Log is that of a container, with its rotated files.
type Log struct {
	Container string `json:"container"`
	Bytes     int64  `json:"bytes"`
}

// Ask returns nil unless Docker runs and has data on a device that matters. host leads to the host's root folder, and
// deviceOf returns "" for a folder whose device does not matter.
func Ask(ctx context.Context, host, containerdRoot string, deviceOf func(folder string) string) *Usage {
	// A connection would have systemd start a Docker that was stopped.
	written, _ := os.ReadFile(host + pidFile) //nolint:errcheck // then there is no such process
	pid, err := strconv.Atoi(strings.TrimSpace(string(written)))
	if err != nil || !process.ProgramOf(pid).Is("dockerd") {
		return nil
	}
	c := client(host + socket)
	var info struct {
		DockerRootDir string
		DriverStatus  [][2]string
	}
	if c.get(ctx, "/info", &info) != nil {
		return nil
	}
	u := &Usage{Root: info.DockerRootDir, Device: deviceOf(info.DockerRootDir)}
	u.ImageDevice = u.Device
	_, noOwnContainerd := os.Stat(host + u.Root + "/containerd/daemon")
	if noOwnContainerd != nil && slices.Contains(info.DriverStatus, [2]string{"driver-type", "io.containerd.snapshotter.v1"}) {
		u.InContainerd, u.ImageDevice = true, deviceOf(containerdRoot)
	}
	if u.Device == "" && u.ImageDevice == "" {
		return nil
	}
	if err := u.read(ctx, c, host); err != nil {
		u.Problem = err.Error()
	}
	return u
}

type image struct {
	ID               string
	RepoTags         []string
	Size, SharedSize int64
}

func (u *Usage) read(ctx context.Context, c client, host string) error {
	var containers []struct {
		ID, ImageID string
		Names       []string
	}
	if err := c.get(ctx, "/containers/json?all=1", &containers); err != nil {
		return err
	}
	used := map[string]bool{}
	for _, one := range containers {
		used[one.ImageID] = true
		u.Logs = append(u.Logs, Log{filepath.Base(cmp.Or(cmp.Or(one.Names...), one.ID)), logBytes(host + filepath.Join(u.Root, "containers", one.ID))})
	}
	slices.SortStableFunc(u.Logs, func(a, b Log) int { return cmp.Compare(b.Bytes, a.Bytes) })
	u.Logs = u.Logs[:min(len(u.Logs), mostNamed)]

	var df struct {
		Images     []image
		BuildCache []struct {
			Size          int64
			InUse, Shared bool
		}
	}
	// The other types would have Docker walk its volumes and containers.
	const query = "/system/df?type=image&type=build-cache"
	if err := c.get(ctx, apiVersion+query, &df); err != nil && c.get(ctx, query, &df) != nil {
		return err
	}
	u.addUnused(df.Images, used)
	for _, record := range df.BuildCache {
		if !record.InUse && !record.Shared {
			u.CacheBytes += record.Size
		}
	}
	return nil
}

func (u *Usage) addUnused(images []image, used map[string]bool) {
	slices.SortStableFunc(images, func(a, b image) int { return cmp.Compare(b.Size, a.Size) })
	for _, i := range images {
		if used[i.ID] {
			continue
		}
		used[i.ID] = true // it may be listed for each of its names
		if u.Unused, u.UnusedBytes = u.Unused+1, u.UnusedBytes+i.Size-max(i.SharedSize, 0); u.Unused <= mostNamed {
			u.UnusedNames = append(u.UnusedNames, cmp.Or(cmp.Or(i.RepoTags...), i.ID))
		}
	}
}

// logBytes adds up the logs of the drivers json-file and local in a container's folder.
func logBytes(folder string) (sum int64) {
	for _, in := range []string{folder, folder + "/local-logs"} {
		files, _ := os.ReadDir(in) //nolint:errcheck // then it has none
		for _, f := range files {
			if info, err := f.Info(); err == nil && strings.Contains(f.Name(), ".log") {
				sum += info.Size()
			}
		}
	}
	return sum
}

// client is the path of Docker's socket.
type client string

func (c client) get(ctx context.Context, path string, into any) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://docker"+path, nil)
	if err != nil {
		return err
	}
	transport := http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", string(c))
	}}
	answer, err := transport.RoundTrip(request)
	if err != nil {
		return fmt.Errorf("ask Docker for %s: %w", request.URL.Path, err)
	}
	defer answer.Body.Close() //nolint:errcheck // only read
	if answer.StatusCode != http.StatusOK {
		return fmt.Errorf("ask Docker for %s: %s", request.URL.Path, answer.Status)
	}
	return json.NewDecoder(io.LimitReader(answer.Body, mostAnswerBytes)).Decode(into)
}
