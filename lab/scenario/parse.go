package scenario

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/cleave-cri/cleave/config/strict"
)

// Limits of a file, so that a mistake in it does not exhaust the machine.
const (
	maxFileBytes = 1 << 20
	maxPods      = 2000
	maxLasts     = 30 * 24 * time.Hour
	maxThreshold = 40 // bytes of the text of a threshold
)

// Load reads a file.
func Load(file string) (*Scenario, error) {
	// Opening a named pipe would wait for a writer without O_NONBLOCK (fifo(7)).
	f, err := os.OpenFile(file, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("read scenario: %w", err)
	}
	data, err := io.ReadAll(io.LimitReader(f, maxFileBytes+1))
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, fmt.Errorf("read scenario %s: %w", file, err)
	}
	return Parse(file, data)
}

// Parse reads a scenario from data; name stands for the file in messages. Errors are of type
// strict.Faults, which has all faults.
func Parse(name string, data []byte) (*Scenario, error) {
	p := &parser{Parser: strict.Parser{File: name}, places: map[string]*yaml.Node{}, volumesOf: map[string]map[string]bool{}}
	s := p.parse(data)
	if len(p.Faults) > 0 {
		return nil, p.Faults.Sorted()
	}
	return s, nil
}

type parser struct {
	strict.Parser
	// places is where names were used that are checked after everything is read.
	places map[string]*yaml.Node
	uses   []use
	// volumesOf has the names of volumes, by the name of their pod as the file has it.
	volumesOf map[string]map[string]bool
	// doubts are values that probably mean something else than was meant.
	doubts []string
	// tooManyPods says that there are more than maxPods; the rest is not created.
	tooManyPods bool
}

// use is a reference to something else in the file.
type use struct {
	node       *yaml.Node
	path, kind string
	name       string
	// pod is the pod whose volume it is.
	pod string
}

// keys are the keys of a mapping, in the order in which messages name them.
type keys []key

type key struct {
	name string
	read func(n *yaml.Node, path string)
}

func (p *parser) parse(data []byte) *Scenario {
	start := &yaml.Node{Line: 1, Column: 1}
	if len(data) > maxFileBytes {
		p.Fault(start, "", "the file is larger than %s", strict.FormatBytes(maxFileBytes))
		return nil
	}
	root := p.Document(data)
	if len(p.Faults) > 0 {
		return nil
	}
	if root == nil || strict.IsNull(root) {
		p.Fault(start, "", "the file is empty; write version: %d, and what docs/examples has", Version)
		return nil
	}
	s := &Scenario{Kubelet: defaults(), Expect: map[string]Expect{}}
	version := 0
	p.keys(root, "", keys{
		{"version", p.integer(&version)},
		{"title", p.text(&s.Title)},
		{"lasts", p.duration(&s.Lasts)},
		{"filesystems", p.filesystems(s)},
		{"layout", p.layout(&s.Layout)},
		{"images", p.images(s)},
		{"pods", p.pods(s)},
		{"host", p.host(s)},
		{"faults", p.faults(s)},
		{"kubelet", p.kubelet(&s.Kubelet)},
		{"cleave", p.cleave(&s.Cleave)},
		{"spareNode", p.boolean(&s.SpareNode)},
		{"pullBytesPerSecond", p.bytes(&s.PullBytesPerSecond)},
		{"expect", p.expect(s)},
	})
	if len(p.Faults) == 0 && version != Version {
		p.Fault(root, "version", "is %d, but this cleave knows version %d only", version, Version)
	}
	if bad := slices.ContainsFunc(p.Faults, func(f strict.Fault) bool { return f.Key == "lasts" }); !bad && (s.Lasts <= 0 || s.Lasts > maxLasts) {
		p.at(root, "lasts", "must be from 1s to %s", maxLasts)
	}
	if len(s.Filesystems) == 0 {
		p.at(root, "filesystems", "is missing")
	}
	if p.tooManyPods {
		p.at(root, "pods", "are more than %d", maxPods)
	}
	p.layoutDefaults(s)
	p.resolve(s)
	s.Doubts = p.doubts
	return s
}

// at reports a fault at a top-level key of the file, if it is there.
func (p *parser) at(root *yaml.Node, key, format string, args ...any) {
	for i := 0; i+1 < len(root.Content); i += 2 {
		if root.Content[i].Value == key {
			p.Fault(root.Content[i+1], key, format, args...)
			return
		}
	}
	p.Fault(root, key, format, args...)
}

// keys reads a mapping whose keys are known.
func (p *parser) keys(n *yaml.Node, path string, known keys) {
	what := "this"
	if path == "" {
		what = "the file"
	}
	p.Keys(n, path, what, func(key, value *yaml.Node, path string) {
		for _, k := range known {
			if k.name == key.Value {
				k.read(value, path)
				return
			}
		}
		names := make([]string, len(known))
		for i, k := range known {
			names[i] = k.name
		}
		if best := strict.Closest(key.Value, names); best != "" {
			p.Fault(key, path, "unknown key; did you mean %q?", best)
			return
		}
		p.Fault(key, path, "unknown key; there are %s", strings.Join(names, ", "))
	})
}

// blamed says whether a fault was reported already for one of these keys below path, or for one
// that is spelled nearly like it: then the value is not missing as well.
func (p *parser) blamed(path string, names ...string) bool {
	for _, f := range slices.Backward(p.Faults) {
		if !strings.HasPrefix(f.Key, path) {
			break // path was read last, so its faults are the last ones
		}
		if key, ok := strings.CutPrefix(f.Key, path+"."); ok && (slices.Contains(names, key) || strict.Closest(key, names) != "") {
			return true
		}
	}
	return false
}

// scalar reads one value with read, and checks it.
func scalar[T any](p *parser, to *T, read func(*yaml.Node) (T, error), check func(T) error) func(*yaml.Node, string) {
	return func(n *yaml.Node, path string) {
		switch {
		case !p.Plain(n, path):
		case n.Kind != yaml.ScalarNode:
			p.Fault(n, path, "must be one value, not %s", strict.KindOf(n))
		case strict.IsNull(n):
			p.Fault(n, path, "has no value; leave the key out")
		default:
			v, err := read(n)
			if err == nil && check != nil {
				err = check(v)
			}
			if err != nil {
				p.Fault(n, path, "%s", err)
				return
			}
			*to = v
		}
	}
}

func notNegative[T int | int64 | time.Duration](v T) error {
	if v < 0 {
		return errors.New("is negative")
	}
	return nil
}

func (p *parser) text(to *string) func(*yaml.Node, string) { return scalar(p, to, strict.Text, nil) }

// oneOf reads one of the given words.
func (p *parser) oneOf(to *string, words ...string) func(*yaml.Node, string) {
	return scalar(p, to, strict.Text, func(v string) error {
		if !slices.Contains(words, v) {
			return fmt.Errorf("%s is none of %s", strict.Shown(v), strings.Join(words, ", "))
		}
		return nil
	})
}

func (p *parser) boolean(to *bool) func(*yaml.Node, string) { return scalar(p, to, strict.Bool, nil) }
func (p *parser) integer(to *int) func(*yaml.Node, string) {
	return scalar(p, to, strict.Int, notNegative[int])
}
func (p *parser) bytes(to *int64) func(*yaml.Node, string) {
	return scalar(p, to, strict.Bytes, notNegative[int64])
}

// count reads a number of inodes.
func (p *parser) count(to *int64) func(*yaml.Node, string) {
	return scalar(p, to, func(n *yaml.Node) (int64, error) {
		v, err := strict.Bytes(n)
		if errors.Is(err, strict.ErrQuantity) {
			err = fmt.Errorf("%s must be a whole number, such as 6553600", strict.Shown(n.Value))
		}
		return v, err
	}, notNegative[int64])
}

// percent reads a percentage of a disk.
func (p *parser) percent(to *int) func(*yaml.Node, string) {
	return scalar(p, to, strict.Int, func(v int) error {
		if v < 0 || v > 100 {
			return fmt.Errorf("must be from 0 to 100, not %d: no kubelet starts with it", v)
		}
		return nil
	})
}

func (p *parser) duration(to *time.Duration) func(*yaml.Node, string) {
	return scalar(p, to, strict.Duration, notNegative[time.Duration])
}

// optional reads a value that may be missing.
func optional[T any](to **T, read func(*T) func(*yaml.Node, string)) func(*yaml.Node, string) {
	return func(n *yaml.Node, path string) {
		v := new(T)
		read(v)(n, path)
		*to = v
	}
}

// goodName says whether a key can be a name.
func (p *parser) goodName(n *yaml.Node, path string) bool {
	s := n.Value
	if s == "" || len(s) > 253 || strings.ContainsFunc(s, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune("-._/:@", r)
	}) {
		p.Fault(n, path, "%s is not a valid name: use letters, digits and - . _ / : @", strict.Shown(s))
		return false
	}
	// The lab creates folders with these names.
	for part := range strings.SplitSeq(s, "/") {
		if part == "" || part == "." || part == ".." {
			p.Fault(n, path, "%s is not a valid name: the parts between slashes must not be empty, . or ..", strict.Shown(s))
			return false
		}
	}
	return true
}

// named reads a mapping from names to things.
func (p *parser) named(each func(name *yaml.Node, n *yaml.Node, path string)) func(*yaml.Node, string) {
	return func(n *yaml.Node, path string) {
		p.Keys(n, path, "this", func(key, value *yaml.Node, path string) {
			if p.goodName(key, path) {
				each(key, value, path)
			}
		})
	}
}

// list reads a list.
func (p *parser) list(each func(n *yaml.Node, path string)) func(*yaml.Node, string) {
	return func(n *yaml.Node, path string) {
		switch {
		case !p.Plain(n, path):
		case n.Kind != yaml.SequenceNode:
			p.Fault(n, path, "must be a list, not %s", strict.KindOf(n))
		default:
			for i, element := range n.Content {
				each(element, fmt.Sprintf("%s[%d]", path, i))
			}
		}
	}
}

// names reads a list of references to things of a kind.
func (p *parser) names(to *[]string, kind string) func(*yaml.Node, string) {
	listed := map[string]bool{}
	return p.list(func(n *yaml.Node, path string) {
		var name string
		before := len(p.Faults)
		p.text(&name)(n, path)
		if len(p.Faults) > before {
			return
		}
		if listed[name] {
			p.Fault(n, path, "%s is listed twice", strict.Shown(name))
			return
		}
		*to, listed[name] = append(*to, name), true
		p.use(n, path, kind, name)
	})
}

func (p *parser) use(n *yaml.Node, path, kind, name string) {
	p.uses = append(p.uses, use{node: n, path: path, kind: kind, name: name})
}

// reference reads a reference to a thing of a kind.
func (p *parser) reference(to *string, kind string) func(*yaml.Node, string) {
	return func(n *yaml.Node, path string) {
		before := len(p.Faults)
		if p.text(to)(n, path); len(p.Faults) == before {
			p.use(n, path, kind, *to)
		}
	}
}
