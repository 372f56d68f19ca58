// Package proxy is the transparent CRI proxy: it listens on a unix socket,
// forwards every call to the runtime's own socket and every answer back, and
// changes nothing but the answers and requests for which an [AnswerFunc] or
// [RequestFunc] is registered.
//
// It knows the CRI's services only from their gRPC descriptors, never by
// hand: unknown methods and services pass as well. It decides nothing about
// filesystems; the interceptors for these are in proxy/diskstats, and the daemon connects the two.
// Only cleave itself may import it.
//
// It relays HTTP/2 frames instead of serving gRPC, so each call keeps its metadata, status, deadline and order. The data of exec,
// attach and port-forward does not come through it at all. Of a call that cleave refuses, the runtime sees the header and a
// cancellation.
//
// It fails open: if an interceptor fails or takes over a second, the runtime's answer passes unchanged. Only ImageFsInfo in mode
// crio differs, where the kubelet needs both disks: cleave repeats its last complete answer, or builds one.
package proxy
