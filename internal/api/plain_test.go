package api

import (
	"encoding/json"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// TestPlain takes gRPC's own error for a socket that does not exist.
func TestPlain(t *testing.T) {
	t.Parallel()
	socket := t.TempDir() + "/none.sock"
	conn, err := grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close() //nolint:errcheck // the test is over
	raw := "list containers: " + conn.Invoke(t.Context(), "/a/b", nil, nil).Error()
	encoded, err := json.Marshal(raw)
	want := "list containers: containerd is not running (no answer on " + socket + ")"
	if text, inJSON := string(plain([]byte(raw))), string(plain(encoded)); text != want || inJSON != `"`+want+`"` || err != nil {
		t.Errorf("%s\nbecame %s\nand %s, %v", raw, text, inJSON, err)
	}
}
