// Package proxy is the transparent CRI proxy: it listens on a unix socket,
// forwards every call to the runtime's own socket and every answer back, and
// changes nothing but the answers and requests for which an [AnswerFunc] or
// [RequestFunc] is registered.
//
// It knows the CRI's services only from their gRPC descriptors, never by
// hand: unknown methods and services pass as well. It decides nothing about
// filesystems; the interceptors for these are in proxy/diskstats, and the daemon connects the two.
// Only cleave itself may import it.
package proxy
