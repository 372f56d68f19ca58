// Package evict carries out the actions of the controller in engine/control on a real node. It
// decides only which pods may start. Its only texts are errors, refusals and log messages.
//
//   - [Loop] feeds the controller and takes its actions. [Pause] stops deletions and evictions.
//   - [PodEvictor] evicts a pod through the API server, or through the runtime alone ([Standalone]).
//   - [Admission] keeps pods and containers from starting; [Pulls] keeps pulls from filling a disk.
//   - [Reporter] writes events, conditions and the taint to the cluster.
//
// internal/evict/flight records each decision, and evict/memory saves the controller's state.
package evict
