// Package daemon is one process of cleave, and the one place where its parts
// meet: it connects the proxy with the packages below (node, evict, crio, view),
// and has the control socket, the handover, the metrics and the checks of
// `cleave doctor`. It may import every other package; only cmd,
// internal/view/dump, and lab/node, which creates nodes that run the whole
// program, may import it.
package daemon
