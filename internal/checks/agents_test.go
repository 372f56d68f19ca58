package checks

import (
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/doctor"
)

func TestAnAgentThatMisreadsCgroupsIsNamed(t *testing.T) {
	t.Parallel()
	r := checkAgents(func() []string { return []string{"Falco"} }).Run(t.Context())
	if r.Level != doctor.Warn || !strings.Contains(r.Reason, "Falco") || !strings.Contains(r.Remedy, "mode cri") {
		t.Errorf("with Falco: %+v", r)
	}
	if r := checkAgents(func() []string { return nil }).Run(t.Context()); r.Level != doctor.Pass {
		t.Errorf("without it: %+v", r)
	}
}
