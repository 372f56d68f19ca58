package control

import (
	"bytes"
	"regexp"
)

// rpcPrefix is how gRPC begins an error, and notRunning how it goes on if nothing listens. The quotes may be escaped for JSON.
var (
	rpcPrefix  = regexp.MustCompile(`rpc error: code = \w+ desc = `)
	notRunning = regexp.MustCompile(`connection error: desc = \\?"transport: Error while dialing: dial unix ([^\s"]+): connect: (?:no such file or directory|connection refused)\\?"`)
)

// plain rewords gRPC's errors in the answer of an older cleave, which passes them on as they are.
func plain(answer []byte) []byte {
	if !bytes.Contains(answer, []byte("rpc error: ")) {
		return answer
	}
	return notRunning.ReplaceAll(rpcPrefix.ReplaceAll(answer, nil), []byte("containerd is not running (no answer on $1)"))
}
