package record

import "testing"

// What others delete during a deletion is not what it has freed.
func TestFreedBytes(t *testing.T) {
	t.Parallel()
	const expected = 30 << 20
	for actual, want := range map[int64]int64{8 << 30: expected, expected + 4096: expected + 4096, 4096: 4096, -1: 0} {
		if got := (Item{ExpectedBytes: new(int64(expected)), ActualBytes: &actual}).FreedBytes(); got != want {
			t.Errorf("with %d more available: %d, want %d", actual, got, want)
		}
	}
}
