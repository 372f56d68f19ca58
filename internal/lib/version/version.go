// Package version has the version of cleave, which the programs, the packages and the chart share.
package version

import (
	"runtime/debug"
	"strings"
)

// Release is the version that this source is, or is on the way to. The Makefile reads this line, and deploy/Chart.yaml repeats it.
const Release = "0.1.0"

// Commit is the commit that this program was built from; empty if Go has not recorded it.
func Commit() string {
	info, _ := debug.ReadBuildInfo()
	return commitOf(info)
}

func commitOf(info *debug.BuildInfo) string {
	if info == nil {
		return ""
	}
	// Without a tag Go makes up a version that ends with the commit, and with +dirty if files differ from that.
	if parts := strings.Split(info.Main.Version, "-"); len(parts) >= 3 {
		return parts[len(parts)-1]
	}
	return ""
}
