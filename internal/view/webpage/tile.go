package webpage

import (
	"encoding/json"
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment/history"
)

// Tile is a rectangle of the treemap. Its keys are short because a node has thousands.
type Tile struct {
	Name   string `json:"n"`
	Bytes  int64  `json:"b"`
	Inodes int64  `json:"i"`
	// AtLeast says that the figures are lower bounds.
	AtLeast bool `json:"l,omitempty"`
	// Tiles are inside it. They may add up to less; Rest names the difference.
	Tiles []Tile `json:"c,omitempty"`
	Rest  string `json:"r,omitempty"`
	// Folders says that the server can search it for folders.
	Folders bool `json:"f,omitempty"`
	// Note says why what is inside is incomplete.
	Note string `json:"note,omitempty"`
}

// MarshalJSON writes the usual tile, which has nothing inside, as [n, b, i, f].
func (t Tile) MarshalJSON() ([]byte, error) {
	if len(t.Tiles) == 0 && !t.AtLeast && t.Note == "" {
		return json.Marshal([]any{t.Name, t.Bytes, t.Inodes, t.Folders})
	}
	type withKeys Tile
	return json.Marshal(withKeys(t))
}

// Add adds an amount to each tile on a path of names, and creates those that are missing.
func Add(tiles []Tile, a history.Amount, path ...string) []Tile {
	if len(path) == 0 {
		return tiles
	}
	i := slices.IndexFunc(tiles, func(t Tile) bool { return t.Name == path[0] })
	if i < 0 {
		i, tiles = len(tiles), append(tiles, Tile{Name: path[0]})
	}
	t := &tiles[i]
	t.Bytes, t.Inodes, t.Tiles = t.Bytes+a.Bytes, t.Inodes+a.Inodes, Add(t.Tiles, a, path[1:]...)
	return tiles
}
