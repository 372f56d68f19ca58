package install

import (
	"testing"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

func TestAnEditedConfigurationLosesTheMove(t *testing.T) {
	t.Parallel()
	const (
		roots  = "snapshotter:\n  imageRoot: /a\n  containerRoot: /b\n"
		edited = "log:\n  level: warn\n"
	)
	for name, c := range map[string]struct{ before, now, want string }{
		"the install's values go":  {"version: 1\nmode: cri\n", "version: 1\nmode: crio\n" + roots + edited, "version: 1\nmode: cri\nsnapshotter:\n" + edited},
		"earlier values stay":      {"version: 1\nmode: crio\n" + roots, "version: 1\nmode: crio\n" + roots + edited, "version: 1\nmode: crio\n" + roots + edited},
		"values from later remain": {"version: 1\n", "version: 1\nmode: observe\n", "version: 1\nmode: observe\n"},
	} {
		e := transaction.Edit{Purpose: purposeConfig, Before: new([]byte(c.before)), After: new([]byte("version: 1\nmode: crio\n" + roots))}
		got, _, err := restore(e, new([]byte(c.now)))
		if err != nil || string(*got) != c.want {
			t.Fatalf("%s: %q, %v; want %q", name, *got, err, c.want)
		}
		if _, err := config.Parse(name, *got); err != nil {
			t.Error(err)
		}
	}
}
