package inspect

import (
	"context"
	"os"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats/pace"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/internal/view/du"
)

// SearchPath finds the largest folders and files in a folder. On a node it names their pods. It never asks the running cleave.
func SearchPath(ctx context.Context, cfg config.Config, fixedRuntime bool, r du.Request, folder string) (du.Tree, error) {
	pace.LowerPriority()
	return (&du.Searcher{Workers: node.Workers}).SearchPath(ctx, r, folder, func(paths []string) map[string]string {
		ctx, cancel := context.WithTimeout(ctx, ownersWithin)
		defer cancel()
		owners := make(chan map[string]string, 1)
		go func() { owners <- surveyed(ctx, cfg, fixedRuntime).OwnersOf(ctx, paths) }() // ends with ctx, unless it hangs on a disk
		select {
		case found := <-owners:
			return found
		case <-ctx.Done():
			return nil
		}
	})
}

// surveyed is the node with its pods and without figures; zero if there is none, or if this user may not look at it.
func surveyed(ctx context.Context, cfg config.Config, fixedRuntime bool) *node.State {
	found, err := FindNode(ctx, cfg, fixedRuntime)
	if err != nil {
		return &node.State{}
	}
	l, err := startLocal(ctx, found, LookOptions{})
	if err != nil {
		return &node.State{}
	}
	l.once.Survey(ctx)
	return l.once.Now()
}

// PodNames are NAMESPACE/NAME of the node's pods, in order, for shell completion. It measures nothing.
func PodNames(ctx context.Context, cfg config.Config, fixedRuntime bool) (names []string) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if s, err := ask.FetchStatus(ctx, api.Socket(cfg.Control.Endpoint.Path())); err == nil {
		for _, p := range s.Pods {
			names = append(names, p.Namespace+"/"+p.Name)
		}
	} else if f, err := FindNode(ctx, cfg, fixedRuntime); err == nil {
		folders, _ := os.ReadDir(f.Config.Filesystems.Logs) //nolint:errcheck // then there are none
		for _, folder := range folders {
			if namespace, name, _, ok := owners.ParseLogFolder(folder.Name()); ok {
				names = append(names, namespace+"/"+name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
