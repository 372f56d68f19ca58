package scenarionode

import (
	"context"
	"fmt"
	"os"

	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/fakekubelet"
	"github.com/cleave-cri/cleave/lab/writer"
)

// Main turns this process into a part of a lab if it was started as one, and then does not return:
// the cleanup process, the fake kubelet, a registry, or a container's program. It must be the first call of
// main or TestMain.
func Main() {
	cleanup.Main()
	fakekubelet.Main()
	writer.Main()
	if hosts := os.Getenv(registryEnv); hosts != "" {
		fmt.Fprintln(os.Stdout, serveRegistry(context.Background(), hosts))
		os.Exit(1)
	}
}
