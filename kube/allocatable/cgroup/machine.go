package cgroup

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// MachineMemory is the machine's memory and the part of it that is huge pages, as cAdvisor reads them:
// MemTotal of /proc/meminfo in KiB, and the pools of all sizes.
func MachineMemory(root string) (total, huge uint64, _ error) {
	text, err := os.ReadFile(filepath.Join(root, "proc/meminfo"))
	if err != nil {
		return 0, 0, fmt.Errorf("read how much memory there is: %w", err)
	}
	for line := range bytes.Lines(text) {
		words := strings.Fields(string(line))
		if len(words) < 2 || words[0] != "MemTotal:" {
			continue
		}
		if total, err = strconv.ParseUint(words[1], 10, 54); err != nil {
			return 0, 0, fmt.Errorf("read how much memory there is: %w", err)
		}
	}
	if total == 0 {
		return 0, 0, errors.New("read how much memory there is: /proc/meminfo does not say")
	}
	pools, err := filepath.Glob(filepath.Join(root, "sys/kernel/mm/hugepages/hugepages-*kB"))
	if err != nil {
		return 0, 0, err
	}
	for _, pool := range pools {
		name := strings.TrimSuffix(strings.TrimPrefix(filepath.Base(pool), "hugepages-"), "kB")
		size, err := strconv.ParseUint(name, 10, 32)
		if err != nil {
			continue
		}
		text, err := os.ReadFile(filepath.Join(pool, "nr_hugepages"))
		if err != nil {
			return 0, 0, fmt.Errorf("read how many huge pages there are: %w", err)
		}
		count, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 32)
		if err != nil {
			return 0, 0, fmt.Errorf("read how many huge pages there are: %w", err)
		}
		huge += size * count << 10
	}
	return total << 10, huge, nil
}
