package ondisk

import (
	"encoding/json"
	"os"
	"path/filepath"
	"time"
)

// LogPath is the log of a container of the CRI; empty if unknown (containerd, internal/cri/store/container/metadata.go).
func (c Container) LogPath() string {
	var stored struct{ Metadata struct{ LogPath string } }
	if json.Unmarshal(c.metadata, &stored) != nil {
		return ""
	}
	return stored.Metadata.LogPath
}

// Exited reads when a container of the CRI has exited; false if it may be running. The CRI never starts such a
// container again (containerd, internal/cri/store/container/status.go).
func (s *Store) Exited(id string) (time.Time, bool) {
	var status struct{ FinishedAt int64 }
	text, err := os.ReadFile(filepath.Join(s.Root, "io.containerd.grpc.v1.cri", "containers", id, "status"))
	if err != nil || json.Unmarshal(text, &status) != nil {
		return time.Time{}, false
	}
	return time.Unix(0, status.FinishedAt), status.FinishedAt > 0
}
