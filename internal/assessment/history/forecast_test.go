package history

import (
	"math"
	"testing"
	"time"
)

func TestForecast(t *testing.T) {
	t.Parallel()
	const gi = 1 << 30
	steadily := func(perHour float64) func(float64) float64 {
		return func(hours float64) float64 { return perHour * hours }
	}
	for _, tc := range []struct {
		name  string
		hours float64
		// used is what shop/db has after some hours, in GiB. 50 are available above the line without it.
		used      func(hours float64) float64
		wantHours float64
	}{
		{"a steady leak", 8, steadily(2), 17},
		{"with noise", 8, func(h float64) float64 { return 2*h + 0.3*math.Sin(40*h) }, 17},
		{"beside one large file", 8, func(h float64) float64 { return h + 5.5*math.Floor(h/7) }, 36.5},
		{"that began an hour ago", 8, func(h float64) float64 { return 5 * max(h-7, 0) }, 9},
		{"that has stopped", 8, func(h float64) float64 { return 5 * min(h, 4) }, 0},
		{"that stopped a minute ago", 0.1, func(h float64) float64 { return 200 * min(h, 0.083) }, 0},
		{"one large file", 8, func(h float64) float64 { return 30 * math.Floor(h/5) }, 0},
		{"too slow to matter", 8, steadily(0.01), 0},
		{"too little to go by", 0.02, steadily(100), 0},
		{"a minute tells of the next minutes", 0.02, steadily(600), 0.063},
		{"a few minutes don't tell of tomorrow", 0.2, steadily(2), 0},
		{"shrinking", 8, steadily(-1), 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			var trend Trend
			var now Sample
			for at := time.Duration(0); at.Hours() <= tc.hours; at += trendStep {
				used := int64(tc.used(at.Hours()) * gi)
				now = Sample{
					At: time.Unix(1e9, 0).Add(at), ID: "nodefs", Capacity: Amount{Bytes: 100 * gi}, Available: Amount{Bytes: 60*gi - used},
					Owners: []Part{{Name: "shop/db", Amount: Amount{Bytes: used}}},
				}
				if at > 7*time.Hour { // found late, and no growth
					now.Owners = append(now.Owners, Part{Name: "backup.service", Amount: Amount{Bytes: 30 * gi}})
				}
				trend = trend.With([]Sample{now})
			}
			got := trend.Forecast(now, Amount{Bytes: 10 * gi})
			switch {
			case len(trend["nodefs"]) > 200:
				t.Errorf("%d samples are kept", len(trend["nodefs"]))
			case got == nil && tc.wantHours == 0:
			case got == nil || math.Abs(got.InSeconds/3600-tc.wantHours) > tc.wantHours/3 || got.Grower != "shop/db":
				t.Errorf("%+v, want %v hours", got, tc.wantHours)
			}
		})
	}
}
