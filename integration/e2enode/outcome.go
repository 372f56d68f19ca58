package e2enode

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
)

// States of a spec, as Ginkgo calls them. It has more, such as timedout.
const (
	passed  = "passed"
	failed  = "failed"
	skipped = "skipped"
)

// maxMessageRunes bounds a message in the record. Some have all of the kubelet's summary.
const maxMessageRunes = 300

// key names a cell of the table.
type key struct {
	Setup string `json:"setup"`
	Spec  string `json:"spec"`
}

// An outcome is what a spec came to in a setup. It is one line of the record.
type outcome struct {
	key
	State string `json:"state"`
	// Message is the beginning of what a spec said that did not pass.
	Message string `json:"message,omitempty"`
	Seconds int    `json:"seconds"`
	// With names the versions of the suite and of containerd, and the machine.
	With string `json:"with"`
}

// A specReport is a part of Ginkgo's report in JSON, which also lists the specs that were not
// chosen, and the steps before and after all specs.
type specReport struct {
	ContainerHierarchyTexts    []string
	LeafNodeType, LeafNodeText string
	State                      string
	RunTime                    time.Duration
	Failure                    struct{ Message string }
}

func (r specReport) text() string {
	return strings.Join(append(slices.Clone(r.ContainerHierarchyTexts), r.LeafNodeText), " ")
}

func (r specReport) message() string {
	text := []rune(strings.Join(strings.Fields(r.Failure.Message), " "))
	return string(text[:min(len(text), maxMessageRunes)])
}

// outcomes reads the outcomes of a job's specs from Ginkgo's report. It is an error if a focus
// matches no spec or several, or if the suite failed outside of its specs.
func outcomes(j job, report []byte, with string) ([]outcome, error) {
	var suites []struct{ SpecReports []specReport }
	if err := json.Unmarshal(report, &suites); err != nil {
		return nil, fmt.Errorf("read the suite's report: %w", err)
	}
	var all []specReport
	for _, suite := range suites {
		for _, r := range suite.SpecReports {
			if r.LeafNodeType == "It" {
				all = append(all, r)
			} else if r.State != passed && r.State != skipped {
				return nil, fmt.Errorf("the suite's %s %s: %s", r.LeafNodeType, r.State, r.message())
			}
		}
	}
	var found []outcome
	for _, p := range j.specs {
		focus := regexp.MustCompile(p.focus)
		matches := slices.DeleteFunc(slices.Clone(all), func(r specReport) bool { return !focus.MatchString(r.text()) })
		if len(matches) != 1 {
			return nil, fmt.Errorf("the focus %q of %s matches %d specs, not one", p.focus, p.name, len(matches))
		}
		r := matches[0]
		found = append(found, outcome{
			key: key{j.setup.name, p.name}, State: r.State, Message: r.message(), Seconds: int(math.Round(r.RunTime.Seconds())), With: with,
		})
	}
	return found, nil
}

// A record has the last outcome of each cell.
type record map[key]outcome

// readRecord reads outcomes, one per line. A missing file has none.
func readRecord(path string) (record, error) {
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the outcomes: %w", err)
	}
	r := record{}
	lines := json.NewDecoder(bytes.NewReader(text))
	lines.DisallowUnknownFields()
	for lines.More() {
		var o outcome
		if err := lines.Decode(&o); err != nil {
			return nil, fmt.Errorf("read outcome %d of %s: %w", len(r)+1, path, err)
		}
		r[o.key] = o
	}
	return r, nil
}

// inTable lists the outcomes that have a cell, row by row.
func (r record) inTable() []outcome {
	var all []outcome
	for _, p := range specs() {
		for _, s := range setups() {
			if o, ran := r[key{s.name, p.name}]; ran && p.runsOn(s) {
				all = append(all, o)
			}
		}
	}
	return all
}

// versions lists each With of the table once.
func (r record) versions() []string {
	var all []string
	for _, o := range r.inTable() {
		all = append(all, o.With)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (r record) encode() ([]byte, error) {
	var b bytes.Buffer
	lines := json.NewEncoder(&b)
	lines.SetEscapeHTML(false)
	for _, o := range r.inTable() {
		if err := lines.Encode(o); err != nil {
			return nil, fmt.Errorf("write the outcomes: %w", err)
		}
	}
	return b.Bytes(), nil
}
