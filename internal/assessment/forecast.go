package assessment

import (
	"cmp"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/history"
)

const (
	// Horizon is how far ahead a shortage makes a disk urgent, and gives its marks a time.
	Horizon = 24 * time.Hour
	// podAhead is how far the controller's rate is projected if a pod is its cause.
	podAhead = time.Hour
	// slowGrowth is the period beyond which the history sees growth that the controller's rate does not.
	slowGrowth = 15 * time.Minute
)

// trend is the forecast of the history for the space or the inodes, whichever reaches its line first.
func (f Filesystem) trend(t history.Trend, lines history.Amount) *history.Forecast {
	f.Owners = make([]history.Part, len(f.Holders))
	for i, h := range f.Holders {
		f.Owners[i] = h.Part
	}
	return cmp.Or(f.Forecast, t.Forecast(f.Sample, lines))
}

// project sets the disk's rate and forecast: by the trend, unless the rate of this moment has a known cause or is much higher.
func (a assessor) project(trend *history.Forecast) {
	if a.PerSecond = float64(a.noticeable(a.fs.PerSecond)); a.decision != nil {
		a.PerSecond = float64(a.decision.PerSecond)
	}
	if trend != nil && trend.Inodes != a.Inodes {
		trend = nil
	}
	switch moment := a.byRate(); {
	case a.Short():
	case trend == nil, moment != nil && (moment.Grower != "" || moment.InSeconds < trend.InSeconds/2):
		a.Forecast = moment
	case a.decision != nil && a.PerSecond <= 0 && a.fs.At.Sub(trend.Since) < slowGrowth: // it has stopped
	default:
		a.Forecast, a.PerSecond = trend, float64(trend.PerHour)/3600
		if h := a.fs.Holder(trend.GrowerID); h.ID != "" && trend.GrowerPerHour > trend.PerHour/fairShare {
			a.add(a.grown(h, int64(float64(trend.GrowerPerHour)*a.fs.At.Sub(trend.Since).Hours()), trend.Since))
		}
	}
	if a.Forecast != nil {
		a.State = Filling
	}
	if a.Forecast == nil && !a.Short() {
		return // its rate may be one large file
	}
	for i, m := range a.Marks {
		if in := a.SecondsTo(m.Least); !m.Met && in != nil && *in <= Horizon.Seconds() {
			a.Marks[i].InSeconds = in
		}
	}
}

// byRate is the forecast by the rate of this moment; nil if that would look too far ahead.
func (a assessor) byRate() *history.Forecast {
	var fastest Cause
	for _, c := range a.Causes {
		if c.PerSecond > fastest.PerSecond {
			fastest = c
		}
	}
	in, ahead := a.SecondsTo(a.Line), history.Imminent
	if a.decision != nil && fastest.Pod.UID != "" {
		ahead = podAhead
	}
	if in == nil || *in > ahead.Seconds() {
		return nil
	}
	f := &history.Forecast{InSeconds: *in, Inodes: a.Inodes, PerHour: int64(a.PerSecond * 3600), Since: a.fs.At}
	if fastest.Owner != "" {
		f.Grower, f.GrowerID, f.GrowerPerHour = fastest.Name, fastest.Owner, min(fastest.PerSecond*3600, f.PerHour)
	}
	return f
}

// SecondsTo is the time until only so much is available; nil if it is not filling.
func (d Disk) SecondsTo(available uint64) *float64 {
	if d.PerSecond <= 0 {
		return nil
	}
	return new(float64(d.Available-min(available, d.Available)) / d.PerSecond)
}

// Imminent says that it will be short within minutes.
func (d Disk) Imminent() bool {
	return d.Forecast != nil && d.Forecast.InSeconds <= history.Imminent.Seconds()
}

// Forecast is when a device will be short of space or inodes; nil if that is not in sight, or if it is short.
func (all Disks) Forecast(device string) *history.Forecast {
	for _, d := range all.On(device) {
		if d.Short() || d.Forecast != nil {
			return d.Forecast
		}
	}
	return nil
}
