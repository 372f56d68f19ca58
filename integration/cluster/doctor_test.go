package cluster_test

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/lab/rootfs"
)

var (
	modeCRIO = form{"crio", "--mode crio"}
	// offlineImages is installed before the node joins.
	offlineImages = form{"offline", imagesApart.flags}
	// unmovedSplit has the split snapshotter without a move, and so lacks what doctor's check "two disks" names.
	unmovedSplit = form{"split", "--snapshotter split --mode crio"}
)

// installForms are the forms of `cleave install`.
func installForms() []form {
	return []form{
		{"cri", ""}, modeCRIO, {"observe", "--mode observe"}, {"redirect", "--redirect"},
		imagesApart, layersApart, bothApart, offlineImages, unmovedSplit,
	}
}

// staysHealthy installs cleave under a pod, and checks that doctor is silent then and after a reboot.
func (n lifeNode) staysHealthy(ref string) {
	var want []string
	if n.form == unmovedSplit {
		const roots = "version: 1\nsnapshotter:\n  imageRoot: " + secondDisk + "\n  containerRoot: /var/lib/cleave-containers\n"
		must(n.t, n.Put(rootfs.Files{"/etc/cleave/config.yaml": {Content: roots}}))
		n.sh("mkdir /var/lib/cleave-containers; cleave snapshotter init")
		want = []string{"warn two disks"}
	}
	if n.form == offlineImages {
		n.joinFromUserData()
		n.start("old", ref, idle)
	} else {
		must(n.t, n.Join(n.t.Context()))
		n.start("old", ref, idle)
		n.install()
	}
	n.doctorFinds("after the install", want...)
	n.start("new", ref, idle)
	beside := want
	if n.splitsUnderPods() { // the old container still writes to the old disk
		beside = append(slices.Clone(want), "warn one snapshotter")
	}
	n.doctorFinds("with a pod from before the install and a new one", beside...)
	n.doctorFindsAtRest(beside...)

	must(n.t, n.Reboot(n.t.Context()))
	n.sh("grep -aq ^/sbin/init /proc/1/cmdline")
	n.start("last", ref, idle)
	n.doctorFinds("after a reboot", want...)
	n.doctorFindsAtRest(want...)
	if n.form == modeCRIO {
		n.reportsOtherSocketUnit()
	}
}

// splitsUnderPods reports whether the install brings the split snapshotter to a node that has pods.
func (f form) splitsUnderPods() bool {
	return f == imagesApart || f == layersApart || f == unmovedSplit
}

// findingLine matches a warning or a failure in doctor's table, with its level and the column of its check.
var findingLine = regexp.MustCompile(`(?m)^(warn|fail)  (.{22})`)

// forecast matches the start of a forecast in doctor's table.
const forecast = `\S+ \([^)]*\) will be short in `

// forecastLine matches a warning about the disks that has a forecast, and no other reason than forecasts.
var forecastLine = regexp.MustCompile(
	`(?m)^warn  disks +` + forecast + `[^;\n]*(; (` + forecast + `|growing fastest: |the kubelet does not watch )[^;\n]*)*$`)

// doctorFinds runs doctor once, and compares its warnings and failures with those in want, such as "warn two disks". It allows
// forecasts: a test node's disks are so small that the pulls and copies of its setup would fill them in minutes.
func (n lifeNode) doctorFinds(when string, want ...string) {
	n.t.Helper()
	said := n.out("cleave doctor 2>&1 || true")
	n.compareFindings(when, forecastLine.ReplaceAllString(said, ""), want)
}

// doctorFindsAtRest is doctorFinds once the disks have stopped filling, and allows no forecast.
func (n lifeNode) doctorFindsAtRest(want ...string) {
	n.t.Helper()
	const twoSamples, logsMiB = 25 * time.Second, 1
	n.await("the disks have stopped filling", func() error {
		before := n.usedMiB()
		<-time.After(twoSamples)
		if grown := n.usedMiB() - before; grown > logsMiB {
			return fmt.Errorf("they have grown by %d MiB", grown)
		}
		return nil
	})
	n.compareFindings("at rest", n.out("cleave doctor 2>&1 || true"), want)
}

// usedMiB is the usage of all of the node's disks.
func (n lifeNode) usedMiB() int {
	n.t.Helper()
	mib, err := strconv.Atoi(n.out(`df -k --output=source,used | awk '/^\/dev\/loop/ { sum += $2 } END { if (sum) print int(sum / 1024) }'`))
	must(n.t, err)
	return mib
}

// compareFindings compares the warnings and failures in what doctor has said with those in want.
func (n lifeNode) compareFindings(when, said string, want []string) {
	n.t.Helper()
	var got []string
	for _, m := range findingLine.FindAllStringSubmatch(said, -1) {
		got = append(got, m[1]+" "+strings.TrimSpace(m[2]))
	}
	if diff := cmp.Diff(want, got); diff != "" || !strings.Contains(said, "kubeadm") {
		n.t.Errorf("doctor %s (-want +got):\n%s\n%s", when, diff, said)
	}
}

// reportsOtherSocketUnit gives CRI-O's path to another socket unit. systemd then listens there, as it does for cleave.
func (n lifeNode) reportsOtherSocketUnit() {
	must(n.t, n.Put(rootfs.Files{
		"/etc/systemd/system/other.socket":  {Content: "[Socket]\nListenStream=/run/crio/crio.sock\n"},
		"/etc/systemd/system/other.service": {Content: "[Service]\nExecStart=/bin/sleep infinity\n"},
	}))
	n.sh("systemctl daemon-reload; systemctl start other.socket")
	n.says("cleave doctor", `fail +mode crio +[^\n]*in use by other\.socket`)
}
