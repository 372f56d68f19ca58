package kube

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

func TestTriesGetRarerInAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var o outage
		triesIn := func(d time.Duration) (tries int) {
			for end := time.Now().Add(d); time.Now().Before(end); tries++ {
				o.note(io.EOF)
				o.wait(t.Context())
			}
			return tries
		}
		if tries := triesIn(5 * time.Second); tries < 3 {
			t.Errorf("%d tries in the first 5 s, want 3 or more", tries)
		}
		triesIn(2 * time.Minute)
		if tries := triesIn(time.Hour); tries < 20 || tries > 60 {
			t.Errorf("%d tries in an hour, want one every 1 to 3 min", tries)
		}
		for _, answer := range []error{nil, apierrors.NewUnauthorized("")} {
			triesIn(5 * time.Minute)
			o.note(answer)
			began := time.Now()
			if triesIn(time.Nanosecond); time.Since(began) > time.Second {
				t.Errorf("after the answer %v the first pause of the next outage is %s", answer, time.Since(began))
			}
		}
	})
}
