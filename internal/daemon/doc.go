// Package daemon is one process of `cleave serve`. It creates the parts, hooks them into the proxy,
// starts and stops them in order, and hands its sockets over to a successor.
package daemon
