// Package split is a containerd snapshotter that puts image layers on one
// filesystem and everything else, above all the writable layers of containers,
// on another. It is a library: it serves no socket and knows neither containerd's
// configuration nor the CRI.
//
// It imports fsstats/walk, fsstats/index, fsstats/quota and the packages below it.
//
// # What is stored where
//
//	IMAGEROOT/cleave-root.json           the identity of this root
//	IMAGEROOT/snapshots/ID/{diff,work}   image layers, also while they are unpacked
//	IMAGEROOT/empty                      a folder that stays empty
//	IMAGEROOT/trash                      folders that are being deleted
//	IMAGEROOT/containerd                 not the snapshotter's: see internal/install/disks
//	CONTAINERROOT/…                      the same; its snapshots are writable layers, views and image volumes
//	DATABASE                             the records; beside it .lock, .ballast and .usage
//
// The database is containerd's own storage package, with one more bucket. Freeing space must not need space, so the database is
// allocated in advance and has a ballast file to give up, and empty files reserve the directory entries of the trash.
//
// # Invariants
//
//	I1   Each ID has its folder in one root, the recorded one.
//	I2   Unpacked layers are on the image root.
//	I3   Nothing is written or deleted on roots that do not belong to the database.
//	I4   A clean-up takes only numbered or temporary folders that the database does not know.
//	I5   An unusually large clean-up waits for confirmation.
//	I6   Prepare, Commit and Update do constant work; with project quota Prepare reads one account per writable layer.
//	I7   Usage does not fail when files vanish, and is never that of another snapshot.
//	I8   No label decides on a root, since pods and images can set labels.
//	I9   There is one snapshotter per database.
//	I10  Nothing is mounted on a layer that may have lost files in a power cut, as long as it can be unpacked or pulled again.
//
// # What keeps it from deleting the wrong thing
//
// The place of a snapshot is recorded in the transaction that creates it, and decided by the
// form of its key. All file operations are relative to a root that is held open and known to be
// the right one (package fence). A removal deletes the record first and then moves the folder
// to a trash on the same filesystem (package trash). A clean-up removes only folders that the
// database does not know, and only a limited number at once.
//
// An unmounted disk looks like an empty root, and another node's disk like one full of garbage. So before each write the fence
// compares each root's marker and filesystem UUID with the database. Device numbers change when a disk is attached again.
// containerd's identity is checked too, because another containerd would remove every snapshot that it does not know.
// Only a start of containerd after a move overrides the fence, since that knows whether a disk is mounted.
//
// # Usage
//
// containerd asks for every figure every 10 s, so answers come from the usage index, and can be up to 5 min old if walks exceed
// their budget. A figure covers the whole snapshot or is an error: containerd asks for an image layer until it has an answer,
// and then never again (CTD-6).
//
// With project quota each new writable layer gets an ID from 1124073472 to 1140850687. Existing layers get none: marking them
// while they are used would break renames. Root in a container can change its files' IDs, so the kernel's count is compared with
// a walk now and then.
//
// # Parallel unpacking and user namespaces
//
// When containerd unpacks layers in parallel, it writes deletions correctly only into an overlay (CTD-34). So each such layer is
// an overlay on the folder empty. Parent folders that a layer has no entry for get mode 0755 and belong to root, as with
// containerd's overlayfs; parallelUnpack: false avoids that.
//
// ID mappings arrive as labels, so only exact mappings are accepted. Layers on both roots can't be mapped
// together.
//
// # What a crash leaves
//
// A folder is made before its record and deleted after it, so a crash leaves garbage but no record without files. The next
// clean-up or start removes such folders, and containerd repeats an unfinished commit or removal.
//
// A folder with an ID beyond the database's may instead mean that the database was restored from an old copy. The sticky bit
// tells the two apart: a folder has it until its record is committed. Without the bit the folder stays until an operator
// confirms, and no snapshot is removed meanwhile.
//
// # After a power cut
//
// containerd syncs its database but not the files of a layer, and no pull unpacks a layer again while its record exists.
// Syncing each layer would slow pulls, so instead:
//
//  1. A commit notes the layer as unsynced, with the boot's ID. One syncfs after the pull clears the notes.
//  2. Nothing is mounted on a layer with a note from an earlier boot.
//  3. containerd's diff service unpacks the layer from its blob again, and the two folders are exchanged.
//  4. If the blob is gone, the layer's images are deleted, so that they are pulled again.
//  5. If no pull would bring it back, or containers have waited for 5 min, the layer is used as it is.
//
// A failed syncfs may have dropped data for good, so those notes stay. A release that does not know the notes trusts all layers,
// and those that it has served are not replaced later.
package split
