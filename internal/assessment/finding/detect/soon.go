package detect

import (
	"fmt"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Soon is a disk that will be short if it goes on filling.
const Soon finding.Kind = "soon"

func soon(facts Facts) (found []finding.Finding) {
	for _, d := range facts.Disks {
		isListed := slices.ContainsFunc(found, func(f finding.Finding) bool { return f.Device == d.Device })
		forecast := facts.Disks.Forecast(d.Device)
		if forecast == nil || isListed {
			continue
		}
		state := "short in " + termtext.Roughly(forecast.InSeconds)
		if forecast.Grower != "" {
			state += " (" + termtext.Name(forecast.Grower) + ")"
		}
		found = append(found, finding.Finding{
			Severity: finding.Warning, Label: "SOON", State: state, Device: d.Device, Inodes: forecast.Inodes,
			Summary: ForecastText(facts.filesystem(d.Device).Name, *forecast, facts.Now),
		})
	}
	return found
}

// ForecastText says when the filesystem with a name will be short, and who grows.
func ForecastText(name string, f history.Forecast, now time.Time) string {
	rate := func(perHour int64) string {
		return "+" + assessment.Disk{Inodes: f.Inodes}.Format(clamp.Uint64(perHour)) + " an hour"
	}
	text := fmt.Sprintf("%s will be short in %s: %s", name, termtext.Roughly(f.InSeconds), rate(f.PerHour))
	if period := now.Sub(f.Since); period >= time.Minute {
		text += " over the last " + termtext.Roughly(period.Seconds())
	}
	if f.Grower != "" {
		text += fmt.Sprintf("; growing fastest: %s (%s)", termtext.Name(f.Grower), rate(f.GrowerPerHour))
	}
	return text
}
