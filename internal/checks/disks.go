package checks

import (
	"context"
	"strings"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/internal/install"
)

// installedDisksChecks are those of the disks that an install has set up, if there is something to say.
func installedDisksChecks(ctx context.Context, cfg config.Config) []doctor.Check {
	var result doctor.Result
	disks := install.ReadDisks(cfg)
	if what, remedy := disks.Mismatch(ctx); what != "" {
		result = doctor.Failed(what, remedy)
	} else if lacks, command := disks.Weakness(); lacks != "" {
		result = doctor.Warned(lacks, "run `"+command+"`; no container restarts")
	} else if aside := disks.Aside(); len(aside) > 0 {
		result = doctor.Warned("the files of containers outside Kubernetes are set aside in "+strings.Join(aside, " and ")+", because their records are on another disk",
			"boot with that disk, and they come back; or copy what you need from there, and delete the rest")
	} else {
		return nil
	}
	return []doctor.Check{{Name: twoDisksCheck, Run: func(context.Context) doctor.Result { return result }}}
}
