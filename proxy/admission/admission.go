// Package admission refuses containers and pods while a disk is too full for new ones. It decodes
// the request and asks a judge, who has the values ready; it decides nothing. It imports nothing of
// this module; only cleave itself may import it.
package admission

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// Pod is the pod of a new container, as the kubelet names it to the runtime. The annotations and
// labels in a request are ignored: the pod's author writes them.
type Pod struct {
	UID, Namespace, Name string
}

// Judge says why no container, or no sandbox, may be created for a pod now, with the figures; ""
// allows it. The call waits for it, so it may take a second at most.
type Judge func(Pod) string

// Hold has the type of the proxy's HoldFunc.
type Hold = func(ctx context.Context, request []byte) (ended func(), err error)

// Containers returns the holds, by full method name, that ask judge about each new container.
// Requests that can't be decoded are left to the runtime.
func Containers(judge Judge) map[string]Hold {
	return map[string]Hold{runtimeapi.RuntimeService_CreateContainer_FullMethodName: func(_ context.Context, request []byte) (func(), error) {
		var r runtimeapi.CreateContainerRequest
		if proto.Unmarshal(request, &r) != nil {
			return nil, nil
		}
		return nil, ask(judge, r.GetSandboxConfig())
	}}
}

// Pods is Containers for each new pod, before anything of it is created and before its images are
// pulled.
func Pods(judge Judge) map[string]Hold {
	return map[string]Hold{runtimeapi.RuntimeService_RunPodSandbox_FullMethodName: func(_ context.Context, request []byte) (func(), error) {
		var r runtimeapi.RunPodSandboxRequest
		if proto.Unmarshal(request, &r) != nil {
			return nil, nil
		}
		return nil, ask(judge, r.GetConfig())
	}}
}

func ask(judge Judge, sandbox *runtimeapi.PodSandboxConfig) error {
	m := sandbox.GetMetadata()
	if why := judge(Pod{UID: m.GetUid(), Namespace: m.GetNamespace(), Name: m.GetName()}); why != "" {
		return status.Error(codes.ResourceExhausted, "cleave: "+why)
	}
	return nil
}
