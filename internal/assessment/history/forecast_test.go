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

// TestForecastOfAWriterThatBeganLately: slower growth before it must not delay the forecast of a shortage that is minutes away.
func TestForecastOfAWriterThatBeganLately(t *testing.T) {
	t.Parallel()
	const mi, upload, uploadSeconds = 1 << 20, 6 << 20, 150
	for _, tc := range []struct {
		name string
		// Before the upload the disk has grown by perSecond for so many seconds. file is written once, as the upload begins.
		seconds, perSecond, file int64
		// free is what is left above the threshold in the end.
		free        int64
		wantSeconds float64
	}{
		{"on a quiet disk", 210, 0, 0, 900 * mi, 150},
		{"after other pods", 210, 2 * mi, 0, 900 * mi, 150},
		{"after other pods and one large file", 210, 2 * mi, 500 * mi, 900 * mi, 150},
		{"after hours of a slow leak", 5 * 3600, mi / 4, 0, 900 * mi, 150},
		{"a burst far from the threshold leaves the forecast to the leak", 5 * 3600, mi / 4, 0, 9000 * mi, 36000},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			var trend Trend
			var now Sample
			end := tc.seconds + uploadSeconds
			used := func(second int64) int64 {
				if second < tc.seconds {
					return second * tc.perSecond
				}
				return tc.seconds*tc.perSecond + tc.file + (second-tc.seconds)*upload
			}
			for second := int64(0); second <= end; second += 10 {
				now = Sample{At: time.Unix(1e9+second, 0), ID: "nodefs", Available: Amount{Bytes: tc.free + used(end) - used(second)}}
				if second >= tc.seconds {
					now.Owners = []Part{{Name: "media/upload", Amount: Amount{Bytes: (second - tc.seconds) * upload}}}
				}
				trend = trend.With([]Sample{now})
			}
			got := trend.Forecast(now, Amount{})
			if got == nil || math.Abs(got.InSeconds-tc.wantSeconds) > tc.wantSeconds/10 {
				t.Fatalf("%+v, want %v s", got, tc.wantSeconds)
			}
			if imminent := tc.wantSeconds <= Imminent.Seconds(); imminent && got.GrowerPerHour < upload*3600*8/10 {
				t.Errorf("%+v, want the upload with about %d an hour", got, upload*3600)
			}
		})
	}
}
