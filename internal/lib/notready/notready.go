// Package notready makes a node NotReady, by the runtime's answer to the CRI's Status.
package notready

import (
	"fmt"

	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// Answer returns the answer with a runtime that is not ready. It returns nil if the runtime says so itself: then its own
// reason stays.
func Answer(answer []byte, reason, message string) ([]byte, error) {
	m := &runtimeapi.StatusResponse{}
	if err := proto.Unmarshal(answer, m); err != nil {
		return nil, fmt.Errorf("decode %s: %w", m.ProtoReflect().Descriptor().FullName(), err)
	}
	changed := false
	for _, c := range m.GetStatus().GetConditions() {
		if c.GetType() == runtimeapi.RuntimeReady && c.GetStatus() {
			c.Status, c.Reason, c.Message = false, reason, message
			changed = true
		}
	}
	if !changed {
		return nil, nil
	}
	better, err := proto.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", m.ProtoReflect().Descriptor().FullName(), err)
	}
	return better, nil
}
