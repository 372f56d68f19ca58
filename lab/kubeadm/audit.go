package kubeadm

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"time"
)

// A Request is a change of a pod that was asked for with the identity of a node, as the API
// server's audit log has it.
type Request struct {
	Time time.Time `json:"requestReceivedTimestamp"`
	Verb string    `json:"verb"`
	// UserAgent tells the kubelet from other programs that use its identity.
	UserAgent string `json:"userAgent"`
	Pod       struct {
		Namespace   string `json:"namespace"`
		Name        string `json:"name"`
		Subresource string `json:"subresource"`
	} `json:"objectRef"`
	Response struct {
		Code int `json:"code"`
	} `json:"responseStatus"`
}

// Requests returns those for the pods of a namespace, in the order of their answers.
func (c *Cluster) Requests(namespace string) ([]Request, error) {
	log, err := os.ReadFile(c.ControlPlane.Path("/etc/kubeadm/audit/log"))
	if err != nil {
		return nil, fmt.Errorf("read the audit log: %w", err)
	}
	var requests []Request
	mark := fmt.Appendf(nil, `"namespace":%q`, namespace)
	for line := range bytes.Lines(log) {
		// The last line may be half written.
		if !bytes.Contains(line, mark) || !bytes.HasSuffix(line, []byte("\n")) {
			continue
		}
		var r Request
		if err := json.Unmarshal(line, &r); err != nil {
			return nil, fmt.Errorf("read the audit log: %w", err)
		}
		requests = append(requests, r)
	}
	return requests, nil
}
