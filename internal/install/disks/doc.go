// Package disks moves containerd's files to other disks and back, and mounts them at each start of containerd.
//
// containerd's root stays where it is. The folders in it that move are bind mounts, so no path changes for containerd or for
// the programs that read its files. [Node.Copy] copies most of the data while containerd runs. [Node.Attach] does the rest
// while it is stopped: systemd runs that before each start, so whatever is interrupted is done again.
//
// # What is stored where
//
// With images and writable layers on one disk, all these folders are in IMAGES/containerd. With the split:
//
//	io.containerd.content.v1.content, io.containerd.metadata.v1.bolt   IMAGES/containerd
//	the folder of the snapshotter's database                           IMAGES/containerd/cleave-snapshotter
//	io.containerd.grpc.v1.cri, io.containerd.runtime.v2.task           CONTAINERS/containerd
//	io.containerd.snapshotter.v1.overlayfs                             stays, for containers from before the move
//
// IMAGES and CONTAINERS are then also the roots of the split snapshotter. cleave takes them from the layout, whatever its
// configuration says. The install also writes them there, for a node that goes back to 0.1.0.
//
// containerd's drop-in exports CONTAINERS as the snapshotter's root. A kubelet on containerd watches that root besides its own
// disk, and ranks pods as if their writable layers were there. In mode cri cleave lets the kubelet have that answer, and gives
// other callers both disks.
//
// containerd's root is also mounted onto itself. Otherwise a rename would take the mounts along, and deleting that backup
// would delete the files on the disks.
//
// Both databases are on the image disk, which may be full. The snapshotter's is preallocated, and containerd's gets 64 MiB
// behind its end at each start. To stop a pod, containerd needs one free block beside the volumes. On a full disk that block
// comes from deleting the task's folder, so those two folders stay together.
//
// # Each start of containerd
//
// `cleave mount-disks` reads disks/state.json, not cleave's configuration, and does nothing while containerd runs. If it
// fails, systemd tries again.
//
//   - It fails if a disk is not mounted, has another's files, or has a damaged database.
//   - It mounts if each marker has the node's ID, a random token, and the roots fit the snapshotter's database. A copy on
//     another filesystem is such a disk.
//   - In any other case it renews, then mounts. While a container runs it fails instead, until a reboot.
//
// Renewing keeps the layers that both the image disk and its databases have. It removes the records of all pods' containers and
// of all other layers, and gives the node and its disks a new ID. containerd's API would be too late for that, since the kubelet
// acts on what containerd has loaded. So package metadb changes the database itself, and refuses versions that it does not know.
// Nothing is renewed while containerd is configured with another root than the layout's.
//
// Containers of other namespaces have their records on the image disk, and may have their files with a snapshotter on the node's
// own. If the database has none of those snapshots, the folder is renamed to *.cleave-aside-TIME. It comes back when a database
// has more of its snapshots than of any other folder.
//
// The command also releases the addresses of sandboxes that containerd has forgotten, and binds a transient unit to each disk's
// mount. That unit ends the bind mounts from an unmounted disk, unless containerd runs.
//
// # A move
//
//  1. Blobs and committed layers are copied while containerd runs. After a boot the copy begins again, since it was not synced.
//  2. The drop-ins and the wanted layout are written. The next start of containerd does the rest.
//  3. With containerd stopped, what is new and the databases are copied and synced.
//  4. The current layout is written. From here on the disks have the data.
//  5. The folders are renamed to *.cleave-old, and the disks are mounted.
//  6. With the split, the copied layers are handed to the snapshotter. That needs no compressed layers.
//  7. The old copies are deleted, once the install has succeeded.
//
// After a kill or a power cut a step is repeated. The way back is steps 1 to 5 in the other direction.
//
// A running container keeps its mounts, and so its files on the old disk. With the split it stays on overlayfs. Otherwise its
// writable layer and volumes are symlinks in the new folders. containerd removes a link with its container, and
// cleave-free-old-disk.service then deletes what the link pointed to.
//
// If the image disk has the images of another install, step 3 joins the two databases. With one disk for both, the node's
// layers get new numbers there, so the node must have no containers.
//
// # The way back without a disk
//
// containerd does not start without its disks, so this uninstall asks nothing of it:
//
//  1. It copies back what another disk has, and removes the records of all containers and of the split snapshotter's layers.
//  2. It restores all files, and only then restarts containerd and the kubelet.
//  3. It removes the images that containerd can't unpack again and the kubelet can pull. It fails for others, and names them.
//  4. It deletes the split snapshotter's layers on the remaining disk.
//
// After step 1 it only goes forward: the records of the layers are gone, and a new move would not bring them back.
//
// Each way back ends the node's ID, so a later install takes the lost disk for another's, and keeps its images. The state keeps
// each layout until a purge has deleted it. A purge deletes only on disks whose marker still has that layout's ID.
package disks
