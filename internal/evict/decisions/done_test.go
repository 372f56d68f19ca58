package decisions

import (
	"testing"

	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/kube/report"
)

func TestRemovedEvent(t *testing.T) {
	t.Parallel()
	number := func(n int64) *int64 { return &n }
	if e := RemovedEvent(record.Step{Items: []record.Item{{ID: "kept", ExpectedBytes: number(7)}}}); e != nil {
		t.Errorf("nothing went: %+v", e)
	}
	e := RemovedEvent(record.Step{Items: []record.Item{{ExpectedBytes: number(1000), ActualBytes: number(1024)}, {ID: "kept", ExpectedBytes: number(7)}, {ExpectedBytes: number(2000), ActualBytes: number(2048)}}})
	if e == nil || e.Reason != report.ImagesRemoved || e.Note != "Deleted 2 images: 3.0Ki freed (3072 bytes; 3000 expected)." {
		t.Errorf("%+v", e)
	}
}
