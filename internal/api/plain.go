package api

import (
	"bytes"
	"regexp"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// notRunning is gRPC's error if nothing listens. The quotes may be escaped for JSON.
var notRunning = regexp.MustCompile(`connection error: desc = \\?"transport: Error while dialing: dial unix ([^\s"]+): connect: (?:no such file or directory|connection refused)\\?"`)

// plain rewords gRPC's errors in the answer of an older cleave, which passes them on as they are.
func plain(answer []byte) []byte {
	if !bytes.Contains(answer, []byte("rpc error: ")) {
		return answer
	}
	return notRunning.ReplaceAll([]byte(termtext.WithoutRPC(string(answer))), []byte("containerd is not running (no answer on $1)"))
}
