package webpage

import (
	"cmp"
	"maps"
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment/history"
)

const (
	// mostPoints is about how many points a chart has.
	mostPoints = 144
	// mostSeries is how many owners or kinds a chart names: page.css has as many colours.
	mostSeries = 8
)

// Chart is a filesystem over time. Each series has a value for each time.
type Chart struct {
	Times []int64 `json:"times,omitempty"`
	// Gaps are the points before which nothing was recorded for a while.
	Gaps       []int    `json:"gaps,omitempty"`
	Used       Series   `json:"used"`
	Available  Series   `json:"available"`
	Thresholds []Series `json:"thresholds,omitempty"`
	Owners     []Series `json:"owners,omitempty"`
	Kinds      []Series `json:"kinds,omitempty"`
}

// Series is an amount over time; -1 where a sample does not have it.
type Series struct {
	Name   string  `json:"name,omitempty"`
	Bytes  []int64 `json:"bytes"`
	Inodes []int64 `json:"inodes"`
}

func (s *Series) add(a history.Amount, known bool) {
	if !known {
		a = history.Amount{Bytes: -1, Inodes: -1}
	}
	s.Bytes, s.Inodes = append(s.Bytes, a.Bytes), append(s.Inodes, a.Inodes)
}

// thin keeps the fullest sample of each period of a width, and those before and after a long pause.
func thin(samples []history.Sample, width int64) (points []history.Sample, gaps []int) {
	pauseBefore := func(i int) bool {
		return i == 0 || i == len(samples) || samples[i].At.Sub(samples[i-1].At).Milliseconds() > 3*width
	}
	wasEdge := true
	for i, s := range samples {
		edge, last := pauseBefore(i) || pauseBefore(i+1), len(points)-1
		if !edge && !wasEdge && s.At.UnixMilli()/width == points[last].At.UnixMilli()/width {
			if s.Fuller(points[last]) {
				points[last] = s
			}
			continue
		}
		if i > 0 { // samples of neighbouring slots are up to two steps apart
			if step := max(s.Step, samples[i-1].Step); step > 0 && s.At.Sub(samples[i-1].At) > 3*step {
				gaps = append(gaps, len(points))
			}
		}
		points, wasEdge = append(points, s), edge
	}
	return points, gaps
}

func newChart(samples []history.Sample, from, until int64) Chart {
	points, gaps := thin(samples, (until-from)/mostPoints+1)
	c := Chart{Gaps: gaps}
	for _, s := range points {
		c.Times = append(c.Times, s.At.UnixMilli())
		c.Used.add(s.Used, true)
		c.Available.add(s.Available, true)
	}
	c.Owners = series(points, func(s history.Sample) []history.Part { return s.Owners })
	c.Kinds = series(points, func(s history.Sample) []history.Part { return s.Kinds })
	c.Thresholds = series(points, func(s history.Sample) (out []history.Part) {
		for _, t := range s.Thresholds {
			out = append(out, history.Part{Name: t.By, Amount: t.Amount})
		}
		return out
	})
	return c
}

// series follows the parts that had the highest peaks, the highest first.
func series(points []history.Sample, parts func(history.Sample) []history.Part) (out []Series) {
	peaks := map[string]float64{}
	for _, s := range points {
		for _, p := range parts(s) {
			if share := p.Share(s.Capacity); share > peaks[p.Name] {
				peaks[p.Name] = share
			}
		}
	}
	names := slices.SortedFunc(maps.Keys(peaks), func(a, b string) int { return cmp.Or(cmp.Compare(peaks[b], peaks[a]), cmp.Compare(a, b)) })
	for _, name := range names[:min(len(names), mostSeries)] {
		one := Series{Name: name}
		for _, s := range points {
			one.add(history.Find(parts(s), name))
		}
		out = append(out, one)
	}
	return out
}
