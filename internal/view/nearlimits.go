package view

func (s Status) addNearLimits(out *Lines) {
	for _, near := range s.NearLimits[:min(len(s.NearLimits), shown)] {
		out.add("LIMIT", near.String())
	}
	if more := len(s.NearLimits) - shown; more > 0 {
		out.addf("", "and %d more (`cleave status -o json`)", more)
	}
}
