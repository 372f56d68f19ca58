package proxy

import (
	"bytes"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// PullFunc is told of a pull that begins: its image, and its pod as namespace/name if the request has
// one. The returned function is called when the call ends. Neither may block. Unlike a HoldFunc it
// does not keep the call from being handed over.
type PullFunc func(image, pod string) (ended func())

// KillFunc is told the ID of a container that is being stopped with the shortest grace period, as the
// kubelet does when it evicts a pod for a limit or a hard threshold. It must not block.
type KillFunc func(container string)

// killSeconds is that period (pkg/kubelet/kuberuntime, minimumGracePeriodInSeconds).
const killSeconds = 2

// peekBytes is how much of a request is read: the pod's name comes before its labels and annotations.
const peekBytes = 16 << 10

// peek reads what it needs from the beginning of a request, with its gRPC prefix.
func (c Config) peek(method string, data []byte) (ended func()) {
	const prefix = 5
	if len(data) < prefix || data[0] != 0 {
		return nil
	}
	switch request := data[prefix:min(len(data), peekBytes)]; {
	case method == runtimeapi.ImageService_PullImage_FullMethodName && c.Pulls != nil:
		return c.Pulls.peek(request)
	case method == runtimeapi.RuntimeService_StopContainer_FullMethodName && c.Kills != nil:
		var stop runtimeapi.StopContainerRequest
		if proto.Unmarshal(request, &stop) == nil && stop.GetContainerId() != "" && stop.GetTimeout() <= killSeconds {
			c.Kills(stop.GetContainerId())
		}
	}
	return nil
}

func (f PullFunc) peek(request []byte) (ended func()) {
	spec, metadata := field(request, 1), field(field(request, 3), 1)
	image := field(spec, 18) // as the pod names it
	if len(image) == 0 {
		image = field(spec, 1)
	}
	if len(image) == 0 {
		return nil
	}
	pod := ""
	if name := field(metadata, 1); len(name) > 0 {
		pod = string(bytes.Join([][]byte{field(metadata, 3), name}, []byte("/")))
	}
	return f(string(image), pod)
}

// field returns a field of a message that is a text or a message, as far as it is there.
func field(message []byte, want protowire.Number) []byte {
	for len(message) > 0 {
		number, kind, n := protowire.ConsumeTag(message)
		if n < 0 {
			return nil
		}
		if message = message[n:]; number == want && kind == protowire.BytesType {
			length, n := protowire.ConsumeVarint(message)
			if n < 0 {
				return nil
			}
			return message[n:][:min(length, uint64(len(message)-n))]
		}
		if n = protowire.ConsumeFieldValue(number, kind, message); n < 0 {
			return nil
		}
		message = message[n:]
	}
	return nil
}
