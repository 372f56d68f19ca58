// Package version has the version of cleave, which the programs, the packages and the chart share.
package version

import (
	"runtime/debug"
	"strings"
)

// Release is the version that this source is, or is on the way to. The Makefile reads this line, and deploy/Chart.yaml repeats it.
const Release = "0.2.0"

// Current is [Release], followed by + and the commit if Go has recorded one that has no tag.
func Current() string {
	info, _ := debug.ReadBuildInfo()
	return of(info)
}

func of(info *debug.BuildInfo) string {
	if info == nil {
		return Release
	}
	// Without a tag Go makes up a version that ends with the commit, and with +dirty if files differ from that.
	if parts := strings.Split(info.Main.Version, "-"); len(parts) >= 3 {
		return Release + "+" + strings.Replace(parts[len(parts)-1], "+", "-", 1)
	}
	return Release
}
