// Package node knows the node: its filesystems, the kubelet's settings, its pods, and who uses how
// much of each disk. A [State] has all of that for one moment, and is immutable. An [Observer] keeps
// one current; a [Once] makes one without a daemon.
//
// # Adding a kind of owner
//
// A measured folder has a kind of owner, such as owners.Runtime, and may be one part of that owner. In the ledger it gets a class,
// which says what the data is, and a holder, whom people are told about. `git grep -E 'owners.Runtime|HolderRuntime'` shows all places:
//
//   - folders.go and survey.go find the folders, and put them into owners.Known. further.go does that for containerd's.
//   - owners/owners.go declares the kind or part, and adds its folders in List. From then on they are measured.
//   - accounts.go and holders.go declare the class and the holder. neverFreed lists a class that neither reclaim nor an eviction frees.
//   - attribution.go assigns them in classOf and ownerOf, or the data counts as other snapshots.
//   - internal/view names them in verdictwho.go and events.go.
//
// A folder of the host that only needs a name and advice, such as a package cache, is one row in internal/assessment/known.
package node
