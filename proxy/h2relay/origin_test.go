package h2relay

import (
	"testing"
	"time"
)

func TestParseTimeout(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]time.Duration{
		"1H": time.Hour, "2M": 2 * time.Minute, "3S": 3 * time.Second, "119999m": 119999 * time.Millisecond, "5u": 5 * time.Microsecond, "6n": 6,
		"": 0, "S": 0, "12": 0, "-1S": 0, "99999999H": 0,
	} {
		if got := parseTimeout(text); got != want {
			t.Errorf("%q: %s, want %s", text, got, want)
		}
	}
}
