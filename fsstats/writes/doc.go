// Package writes finds out who writes the files of a filesystem, and measures what each writer has
// there. It is for folders whose owner can't be told by their place: those of the host, and those
// that pods mount from it. It imports fsstats and the packages below it.
//
// [Files] remembers writers. It learns of them in three ways, the most exact first:
//
//   - A [Listener] has the kernel keep a list of what containers write through their mounts.
//   - [Disk.Trace] has the kernel report writes for a moment (fanotify(7)).
//   - [Disk.AddOpenFiles] finds the files that processes have open or mapped for writing.
//
// Writes are sampled, so a file whose writer was not seen counts for the writer of the files in its
// folder whose names differ from its own only in numbers.
package writes
