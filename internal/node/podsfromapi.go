package node

import "strings"

// podsFromAPI are the UIDs of the API server's pods that have a ready sandbox. If none has, they are those for which the
// kubelet has a folder, as it has for a pod that waits or has finished.
func (o *Observer) podsFromAPI() (uids []string) {
	s := o.State()
	for _, sandbox := range s.Workloads.Sandboxes {
		if sandbox.Ready && sandbox.FromAPI {
			uids = append(uids, sandbox.UID)
		}
	}
	if len(uids) > 0 {
		return uids
	}
	for _, folder := range s.Folders.Pods {
		if strings.Count(folder.UID, "-") == 4 { // a UUID; a static pod has a hash
			uids = append(uids, folder.UID)
		}
	}
	return uids
}
