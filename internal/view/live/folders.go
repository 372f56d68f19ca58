package live

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/du"
	"github.com/cleave-cri/cleave/internal/view/webpage"
)

func (n *Node) folders(ctx context.Context, r view.FoldersRequest) (webpage.Tile, error) {
	found, err := ask.FetchFolders(ctx, n.peer, r)
	return folderTile(found), err
}

// folderTile nests the folders and files of a search.
func folderTile(r du.Report) webpage.Tile {
	all := webpage.Tile{AtLeast: r.Partial, Note: strings.Join(r.Problems, "; ")}
	for _, p := range r.Places {
		// The last two elements tell containers' logs and snapshots apart.
		t := webpage.Tile{Name: path.Join(path.Base(path.Dir(p.Path)), path.Base(p.Path)), Bytes: p.Bytes, Inodes: p.Inodes, AtLeast: p.Partial}
		held := slices.Concat(p.Folders, p.Files)
		slices.SortStableFunc(held, func(a, b du.Held) int { return cmp.Compare(len(a.Path), len(b.Path)) }) // parents first
		for _, h := range held {
			if name := strings.Trim(h.Path, "/"); name != "" {
				nest(&t, webpage.Tile{Name: name, Bytes: h.Bytes, Inodes: h.Inodes})
			}
		}
		if all.Bytes, all.Inodes = all.Bytes+p.Bytes, all.Inodes+p.Inodes; len(t.Tiles) > 0 {
			all.Tiles = append(all.Tiles, t)
		}
	}
	if len(all.Tiles) == 1 {
		all.Tiles = all.Tiles[0].Tiles
	}
	for _, f := range r.Open {
		all.Bytes, all.Inodes = all.Bytes+f.Bytes, all.Inodes+1
		all.Tiles = append(all.Tiles, webpage.Tile{Name: fmt.Sprintf("%s (deleted, open in %s, process %d)", f.Name, f.Container, f.PID), Bytes: f.Bytes, Inodes: 1})
	}
	return all
}

// nest puts a tile, whose name is a path, into the deepest folder that contains it.
func nest(into *webpage.Tile, t webpage.Tile) {
	for i, folder := range into.Tiles {
		if below, ok := strings.CutPrefix(t.Name, folder.Name+"/"); ok {
			t.Name = below
			nest(&into.Tiles[i], t)
			return
		}
	}
	into.Tiles = append(into.Tiles, t)
}
