package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/lab/scenario"
	"github.com/cleave-cri/cleave/lab/wait"
)

// workload is a pod with one container that writes known amounts.
type workload struct {
	name string
	// dataMiB is the size of one file in the writable layer, and files the number of empty ones.
	dataMiB, files int
	// volumeMiB are written to an emptyDir.
	volumeMiB int
	// logLines are written to the log.
	logLines int

	// The rest is known once it runs.
	containerID string
	// upper is the folder of its writable layer, sandboxUpper that of the pod's pause container.
	upper, sandboxUpper string
	// logs and volumes are folders on the node's disk; volumes is empty if it writes to none.
	logs, volumes string
}

// logLineBytes is the length of a workload's log lines.
const logLineBytes = 100

// workloads are the scenario's pods with what they write at once.
func workloads(s *scenario.Scenario) ([]workload, error) {
	if s.Layout != (scenario.Layout{NodeFS: nodeDisk, ImageFS: imagesDisk, ContainerFS: nodeDisk}) {
		return nil, fmt.Errorf("the demo is about a filesystem %q for images and one %q for all else", imagesDisk, nodeDisk)
	}
	var out []workload
	for _, p := range s.Pods {
		if len(p.Containers) != 1 || len(p.Volumes) > 1 {
			return nil, fmt.Errorf("the demo's pods have one container and at most one volume, %s has others", p.Name)
		}
		w := workload{name: p.Name}
		for _, write := range p.Containers[0].Writes {
			mebibytes := int(write.AtOnceBytes >> 20)
			switch write.To {
			case scenario.ToLayer:
				w.dataMiB, w.files = mebibytes, int(write.AtOnceInodes)
			case scenario.ToLog:
				w.logLines = int(write.AtOnceBytes / logLineBytes)
			default:
				w.volumeMiB = mebibytes
			}
		}
		out = append(out, w)
	}
	return out, nil
}

// does describes briefly what the workload writes to its layer.
func (w workload) does() string {
	if w.files == 0 {
		return fmt.Sprintf("%d MiB", w.dataMiB)
	}
	return fmt.Sprintf("%d MiB, %d files", w.dataMiB, w.files)
}

// locate finds a workload's container and folders.
func (d *demo) locate(ctx context.Context, w *workload) error {
	list, err := d.through.Runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{
		Filter: &runtimeapi.ContainerFilter{LabelSelector: map[string]string{"io.kubernetes.pod.name": w.name}},
	})
	if len(list.GetContainers()) == 0 {
		return cmp.Or(err, errors.New("it has no container"))
	}
	c, folders := list.GetContainers()[0], d.node.Cleave.Config().Filesystems
	namespace, uid := c.GetLabels()["io.kubernetes.pod.namespace"], c.GetLabels()["io.kubernetes.pod.uid"]
	w.containerID, w.logs = c.GetId(), filepath.Join(folders.Logs, namespace+"_"+w.name+"_"+uid)
	if w.volumeMiB > 0 {
		w.volumes = filepath.Join(folders.NodeFS, "pods", uid, "volumes")
	}
	if w.upper, err = d.node.Runtime.UpperOf(c.GetId()); err != nil {
		return err
	}
	w.sandboxUpper, err = d.node.Runtime.UpperOf(c.GetPodSandboxId())
	return err
}

// awaitWritten waits until a workload runs and has written to its layer what the scenario says.
func (d *demo) awaitWritten(ctx context.Context, w *workload) error {
	ctx, cancel := context.WithTimeout(ctx, wait.Limit(writeLimit))
	defer cancel()
	return wait.Until(ctx, "pod "+w.name+" has written everything", func() error {
		if err := d.locate(ctx, w); err != nil {
			return err
		}
		has, err := measure(ctx, w.upper)
		if err == nil && (has.bytes < uint64(w.dataMiB)<<20 || has.inodes < uint64(w.files)) {
			return fmt.Errorf("its layer has %s", has)
		}
		return err
	})
}
