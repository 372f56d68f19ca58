package scenarionode

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// LeaveMessages creates termination messages of an hour ago for a pod's container, as a crash loop
// leaves them over weeks.
func (n *Node) LeaveMessages(uid, container string, many int) error {
	if many == 0 {
		return nil
	}
	dir := filepath.Join(n.Cleave.Config().Filesystems.NodeFS, "pods", uid, "containers", container)
	err := os.MkdirAll(dir, 0o750)
	then := time.Now().Add(-time.Hour)
	for i := 0; i < many && err == nil; i++ {
		name := filepath.Join(dir, fmt.Sprintf("%08x", i))
		err = errors.Join(os.WriteFile(name, nil, 0o666), os.Chtimes(name, then, then))
	}
	if err != nil {
		return fmt.Errorf("leave termination messages: %w", err)
	}
	return nil
}
