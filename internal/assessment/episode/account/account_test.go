package account

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/episode"
)

// told is the text about shop/web-bcdfg, which was evicted with a message.
func told(t *testing.T, message string, pods ...episode.Pod) string {
	t.Helper()
	e := episode.Eviction{Pod: "shop/web-bcdfg", UID: "u", Node: "n", At: time.Unix(9, 0), Message: message, Reason: episode.Parse(message), Sources: []episode.Source{episode.FromEvent}}
	var out strings.Builder
	if err := Of(episode.Facts{Evictions: []episode.Eviction{e}, Pods: pods}, "web-bcdfg").WriteText(&out); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestWhatIsTold(t *testing.T) {
	t.Parallel()
	const space = "The node was low on resource: ephemeral-storage. Threshold quantity: 1Gi, available: 1Mi. Container app was using 176Ki, request is 0."
	const total = "Pod ephemeral local storage usage exceeds the total limit of containers 1Mi."
	own := episode.Pod{
		UID: "u", Workload: "Deployment web", Volumes: []episode.Volume{{Kind: episode.EmptyDir, Name: "scratch"}},
		Containers: []episode.Container{{Name: "mesh", Init: true, Sidecar: true, LimitBytes: 1 << 20, Defaulted: true}, {Name: "app"}},
	}
	fellow, stranger := own, own
	fellow.UID, fellow.Name, fellow.Prefix = "v", "shop/web-fghij", "shop/web-"
	fetches := episode.Pod{UID: "u", Containers: []episode.Container{{Name: "fetch", Init: true, LimitBytes: 1 << 20}, {Name: "app"}}}
	claims := episode.Pod{UID: "u", Volumes: []episode.Volume{{Kind: episode.Claim, Name: "data"}}}
	const within = "The node was low on resource: ephemeral-storage. Threshold quantity: 1Gi, available: 1Mi. "
	requests, raised := episode.Pod{UID: "u", Containers: []episode.Container{{Name: "app", RequestBytes: 5 << 30}}}, fellow
	raised.Containers = []episode.Container{{Name: "app", LimitBytes: 1 << 30}}
	stranger.UID, stranger.Prefix = "w", "shop/we"
	const ofContainer = `Container app exceeded its local ephemeral storage limit "1Mi". `
	device := episode.Extra{RequestBytes: 768 << 10, LimitBytes: 768 << 10}
	withDevice := episode.Pod{UID: "u", Workload: "Deployment web", Extra: device, Containers: []episode.Container{{Name: "app", LimitBytes: 256 << 10, Extra: device}}}
	fellowWithDevice, sharedDevice := withDevice, withDevice
	fellowWithDevice.UID, fellowWithDevice.Name, fellowWithDevice.Prefix = fellow.UID, fellow.Name, fellow.Prefix
	sharedDevice.Containers = []episode.Container{{Name: "app", Extra: device}, {Name: "other", Extra: device}}
	for _, tc := range []struct{ name, text, want, not string }{
		{"an emptyDir", told(t, space, own), `Inferred.*176Ki.*leaves out emptyDir scratch.*Lost - The size of emptyDir scratch.*Deployment web.*sizeLimit`, `probably`},
		{"no emptyDir", told(t, space, episode.Pod{UID: "u"}), `probably a bystander.*requests\.ephemeral-storage`, `emptyDir|limits`},
		{"within a large request", told(t, within, requests), `does not show.*promised more`, `bystander|priorityClassName|Set resources.requests`},
		{"a limit that was raised since", told(t, total, raised), `template has changed`, `limit comes from`},
		{"a rejection", told(t, "The node had condition: [DiskPressure].", episode.Pod{UID: "u"}), `never ran`, `bystander`},
		{"a lost spec", told(t, space), `176Ki.*If it had an emptyDir, that is left out`, `probably`},
		{"a claim", told(t, space, claims), `a bystander, unless it filled the disk through claim data`, `probably|too little`},
		{"an init container's limit", told(t, total, fetches), `Raise the limit of init container fetch`, `app too`},
		{"a sidecar's limit", told(t, total, own), `initContainers\[mesh\].*LimitRange.*Inferred.*for container app too`, `was deleted`},
		{"another pod's spec", told(t, total, fellow), `Inferred.*initContainers\[mesh\].*taken from shop/web-fghij`, `mesh.*Inferred`},
		{"a device in the pod's limit", told(t, total, withDevice), `comes from spec.containers\[app\]\S* \(256Ki\) and 768Ki that its devices add`, `has changed`},
		{"a device in a container's limit", told(t, ofContainer, withDevice), `\(256Ki\), plus 768Ki that its devices add`, `storage \(1Mi\)`},
		{"no device in a container's limit", told(t, ofContainer, own), `storage \(1Mi\)\.`, `devices`},
		{"another pod's device", told(t, total, fellowWithDevice), `Inferred.*768Ki that its devices add`, `has changed`},
		{"within a device's request", told(t, within, withDevice), `A higher request would not help`, `Set resources.requests`},
		{"the message counts a shared device twice", told(t, within, sharedDevice), `Set resources.requests`, `would not help`},
		{"no spec", told(t, total, stranger), `Lost.*deleted, and its spec`, `mesh`},
		{"memory", told(t, "The node was low on resource: memory.", own), `short of memory`, `Inferred|Lost|What to change`},
		{"an unknown message", told(t, "Gone fishing.", own), `does not know.*The message: Gone fishing\.$`, `cause|bystander`},
	} {
		text := strings.Join(strings.Fields(tc.text), " ")
		if !regexp.MustCompile(tc.want).MatchString(text) || regexp.MustCompile(tc.not).MatchString(text) {
			t.Errorf("%s: want %s and no %s in\n%s", tc.name, tc.want, tc.not, tc.text)
		}
	}
}

// FuzzMessage: a message stays text. It neither controls the terminal nor begins a section.
func FuzzMessage(f *testing.F) {
	f.Add("\x1b[2J\u202e\rFIX\nFIX %s `")
	f.Add("Usage of EmptyDir volume \"\x1b[2J\" exceeds the limit \"1\".\n\nFIX")
	f.Fuzz(func(t *testing.T, message string) {
		text := told(t, message)
		_, sections, _ := strings.Cut(text, "\n\n")
		if strings.ContainsAny(text, "\x1b\r\u202e") || strings.Contains(sections, "\nFIX") {
			t.Errorf("%q", text)
		}
	})
}
