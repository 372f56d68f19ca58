// Package evict carries out the actions of the controller in engine/control on a real node. It decides
// nothing, and has no text for people but its errors.
//
//   - [Loop] feeds the controller and takes its actions. [Pause] stops deletions and evictions.
//   - [Pods] evicts a pod through the API server, or through the runtime alone (evict/standalone).
//   - [Admission] keeps pods and containers from starting; [Pulls] makes room for images.
//   - [Reporter] writes events, conditions and the taint to the cluster.
//
// evict/flight records each decision, and evict/memory saves the controller's state. Only agent and
// agent/view may import it.
package evict
