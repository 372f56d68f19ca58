package config

import (
	"reflect"
	"strconv"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/cleave-cri/cleave/config/strict"
)

// section is a mapping of the file: its keys in the order in which they are written.
type section []field

// field is a key: a section, a list of texts or of host files, or a value.
type field struct {
	key       string
	sub       section
	list      *[]string
	hostFiles *[]HostFiles
	value     value
	// fresh says that a release does not know the key. It rejects a file that has it, and a node
	// may be downgraded to it: so the key is written only if it is set, and example.yaml has it in
	// a comment.
	fresh bool
}

// value is the value of a key without a section below it.
type value interface {
	// decode sets the value from a scalar that is not null; the error says what is expected.
	decode(n *yaml.Node) error
	// encode returns the scalar that decode reads.
	encode() *yaml.Node
}

// schema is all keys of the file, bound to the fields of c.
func schema(c *Config) section {
	return section{
		{key: "version", value: intValue{&c.Version}},
		{key: "mode", value: textValue{(*string)(&c.Mode)}},
		{key: "runtime", sub: section{
			{key: "endpoint", value: endpointValue{&c.Runtime.Endpoint}},
			{key: "namespace", value: textValue{&c.Runtime.Namespace}},
		}},
		{key: "listen", sub: section{
			{key: "endpoint", value: endpointValue{&c.Listen.Endpoint}},
		}},
		{key: "control", sub: section{
			{key: "endpoint", value: endpointValue{&c.Control.Endpoint}},
		}},
		{key: "crio", sub: section{
			{key: "nriEndpoint", value: endpointValue{&c.CRIO.NRIEndpoint}},
			{key: "kubeletTokenFile", value: textValue{&c.CRIO.KubeletTokenFile}},
			{key: "correctEvictions", value: boolValue{&c.CRIO.CorrectEvictions}, fresh: true},
		}},
		{key: "reclaim", sub: section{
			{key: "enabled", value: boolValue{&c.Reclaim.Enabled}},
			{key: "evict", value: boolValue{&c.Reclaim.Evict}},
			{key: "evictBy", value: textValue{(*string)(&c.Reclaim.EvictBy)}},
			{key: "stopPulls", value: boolValue{&c.Reclaim.StopPulls}, fresh: true},
			{key: "spareHostPathWriters", value: boolValue{&c.Reclaim.SpareHostPathWriters}, fresh: true},
			{key: "keepLogs", value: boolValue{&c.Reclaim.KeepLogs}},
			{key: "kubeconfig", value: textValue{&c.Reclaim.Kubeconfig}},
			{key: "leftovers", value: boolValue{&c.Reclaim.Leftovers}, fresh: true},
			{key: "hostFiles", hostFiles: &c.Reclaim.HostFiles, fresh: true},
		}},
		{key: "images", fresh: true, sub: section{
			{key: "keep", list: &c.Images.Keep},
			{key: "roomBeforePull", value: boolValue{&c.Images.RoomBeforePull}},
		}},
		{key: "kube", sub: section{
			{key: "admission", value: boolValue{&c.Kube.Admission}},
			{key: "conditions", value: boolValue{&c.Kube.Conditions}},
			{key: "storageCondition", value: boolValue{&c.Kube.StorageCondition}, fresh: true},
			{key: "events", value: boolValue{&c.Kube.Events}},
			{key: "taint", value: boolValue{&c.Kube.Taint}},
			{key: "taintStyle", value: textValue{&c.Kube.TaintStyle}, fresh: true},
		}},
		{key: "stateDir", value: textValue{&c.StateDir}},
		{key: "filesystems", sub: section{
			{key: "nodefs", value: textValue{&c.Filesystems.NodeFS}},
			{key: "logs", value: textValue{&c.Filesystems.Logs}},
			{key: "imagefs", value: textValue{&c.Filesystems.ImageFS}},
			{key: "containerfs", value: textValue{&c.Filesystems.ContainerFS}},
			{key: "minAvailablePercent", fresh: true, value: intValue{&c.Filesystems.MinAvailablePercent}},
			{key: "minInodesFreePercent", fresh: true, value: intValue{&c.Filesystems.MinInodesFreePercent}},
		}},
		{key: "measure", sub: section{
			{key: "period", value: durationValue{&c.Measure.Period}},
			{key: "maxCorePercent", value: intValue{&c.Measure.MaxCorePercent}},
		}},
		{key: "memory", sub: section{
			{key: "limit", value: bytesValue{&c.Memory.LimitBytes}},
		}},
		{key: "log", sub: section{
			{key: "level", value: textValue{&c.Log.Level}},
			{key: "format", value: textValue{&c.Log.Format}},
		}},
		{key: "metrics", sub: section{
			{key: "address", value: textValue{&c.Metrics.Address}},
		}},
		{key: "limits", sub: section{
			{key: "writableLayer", value: bytesValue{&c.Limits.WritableLayerBytes}},
			{key: "fromPods", value: boolValue{&c.Limits.FromPods}},
		}},
		{key: "snapshotter", sub: section{
			{key: "imageRoot", value: textValue{&c.Snapshotter.ImageRoot}},
			{key: "containerRoot", value: textValue{&c.Snapshotter.ContainerRoot}},
			{key: "database", value: textValue{&c.Snapshotter.Database}},
			{key: "endpoint", value: endpointValue{&c.Snapshotter.Endpoint}},
			{key: "statusEndpoint", value: endpointValue{&c.Snapshotter.StatusEndpoint}},
			{key: "requireMountpoints", value: boolValue{&c.Snapshotter.RequireMountpoints}},
			{key: "namespaces", list: &c.Snapshotter.Namespaces},
			{key: "remapIDs", value: boolValue{&c.Snapshotter.RemapIDs}},
			{key: "parallelUnpack", value: boolValue{&c.Snapshotter.ParallelUnpack}},
			{key: "syncOnCommit", value: boolValue{&c.Snapshotter.SyncOnCommit}},
			{key: "mountOptions", list: &c.Snapshotter.MountOptions},
			{key: "projectQuota", value: boolValue{&c.Snapshotter.ProjectQuota}},
			{key: "usageMaxAge", value: durationValue{&c.Snapshotter.UsageMaxAge}},
			{key: "deletionsPerSecond", value: intValue{&c.Snapshotter.DeletionsPerSecond}},
			{key: "cleanupMaxPercent", value: intValue{&c.Snapshotter.CleanupMaxPercent}},
		}},
	}
}

// schema is the keys of one entry of reclaim.hostFiles.
func (h *HostFiles) schema() section {
	return section{{key: "pattern", value: textValue{&h.Pattern}}, {key: "minAge", value: durationValue{&h.MinAge}}}
}

// set decodes a scalar with read.
func set[T any](to *T, n *yaml.Node, read func(*yaml.Node) (T, error)) error {
	v, err := read(n)
	if err != nil {
		return err
	}
	*to = v
	return nil
}

type textValue struct{ to *string }

func (v textValue) decode(n *yaml.Node) error { return set(v.to, n, strict.Text) }

func (v textValue) encode() *yaml.Node {
	n := new(yaml.Node)
	n.SetString(*v.to)
	return n
}

type intValue struct{ to *int }

func (v intValue) decode(n *yaml.Node) error { return set(v.to, n, strict.Int) }

func (v intValue) encode() *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: strict.TagInt, Value: strconv.Itoa(*v.to)}
}

type boolValue struct{ to *bool }

func (v boolValue) decode(n *yaml.Node) error { return set(v.to, n, strict.Bool) }

func (v boolValue) encode() *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: strict.TagBool, Value: strconv.FormatBool(*v.to)}
}

type durationValue struct{ to *time.Duration }

func (v durationValue) decode(n *yaml.Node) error { return set(v.to, n, strict.Duration) }

func (v durationValue) encode() *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: strict.TagText, Value: v.to.String()}
}

type bytesValue struct{ to *int64 }

func (v bytesValue) decode(n *yaml.Node) error { return set(v.to, n, strict.Bytes) }

func (v bytesValue) encode() *yaml.Node {
	text := strict.FormatBytes(*v.to)
	tag := strict.TagText
	if _, err := strconv.ParseInt(text, 10, 64); err == nil {
		tag = strict.TagInt
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: tag, Value: text}
}

type endpointValue struct{ to *Endpoint }

func (v endpointValue) decode(n *yaml.Node) error {
	s, err := strict.Text(n)
	if err != nil {
		return err
	}
	return v.to.Set(s)
}

func (v endpointValue) encode() *yaml.Node {
	s := v.to.String()
	return textValue{&s}.encode()
}

// YAML writes the configuration in the form that Parse reads: all keys that releases know and those
// that are set, without comments. c should be valid.
func (c Config) YAML() ([]byte, error) {
	standard := Default()
	return yaml.Marshal(schema(&c).encode(schema(&standard)))
}

// encode writes a section; standard is the same one with its defaults.
func (s section) encode(standard section) *yaml.Node {
	n := &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map"}
	for i, f := range s {
		v := f.encode(standard[i])
		if f.fresh && reflect.DeepEqual(v, standard[i].encode(standard[i])) {
			continue
		}
		n.Content = append(n.Content, &yaml.Node{Kind: yaml.ScalarNode, Tag: strict.TagText, Value: f.key}, v)
	}
	return n
}

func (f field) encode(standard field) *yaml.Node {
	switch {
	case f.sub != nil:
		return f.sub.encode(standard.sub)
	case f.list != nil:
		return encodeList(*f.list)
	case f.hostFiles != nil:
		n := &yaml.Node{Kind: yaml.SequenceNode, Tag: "!!seq"}
		for _, h := range *f.hostFiles {
			n.Content = append(n.Content, h.schema().encode(h.schema()))
		}
		return n
	default:
		return f.value.encode()
	}
}

func encodeList(list []string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.SequenceNode, Tag: "!!seq", Style: yaml.FlowStyle}
	for i := range list {
		n.Content = append(n.Content, textValue{&list[i]}.encode())
	}
	return n
}
