package web

import (
	"cmp"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/cleave-cri/cleave/internal/lib/clamp"
)

// metric is one metric, with its meaning and its source.
type metric struct {
	description *prometheus.Desc
	kind        kind
	name, help  string
	labels      []string
	collect     func(v *Values, put putter)
}

type kind string

// The kinds of metrics.
const (
	gauge     kind = "gauge"
	counter   kind = "counter"
	histogram kind = "histogram"
)

// putter receives the values of one metric.
type putter struct {
	value     func(value float64, labels ...string)
	histogram func(count uint64, sum float64, buckets map[float64]uint64, labels ...string)
}

var (
	filesystemLabels = []string{"role", "device", "mountpoint"}
	containerLabels  = []string{"namespace", "pod", "uid", "container"}
	podLabels        = []string{"namespace", "pod", "uid"}
)

// metrics are all metrics, in the order of their names.
func metrics() []metric {
	all := slices.Concat(general(), ofFilesystems(), ofOwners(), ofWorkloads(), ofProxy(), ofReclaim(), ofAssessments(), ofKubelet())
	slices.SortFunc(all, func(a, b metric) int { return cmp.Compare(a.name, b.name) })
	for i := range all {
		all[i].description = prometheus.NewDesc(all[i].name, all[i].help, all[i].labels, nil)
	}
	return all
}

// putKnown puts a value that may be unknown.
func putKnown[T int64 | uint64 | float64](put putter, value *T, labels ...string) {
	if value != nil {
		put.value(float64(*value), labels...)
	}
}

// putEach puts the values of a map, each with its key as the last label.
func putEach[T int64 | uint64 | float64](put putter, values map[string]T, labels ...string) {
	for key, value := range values {
		put.value(float64(value), append(slices.Clip(labels), key)...)
	}
}

// ofPart returns a function that makes metrics of a part of the values. They are missing while the
// part is nil.
func ofPart[T any](part func(*Values) *T) func(metric, func(*T, putter)) metric {
	return func(m metric, collect func(*T, putter)) metric {
		m.collect = func(v *Values, put putter) {
			if p := part(v); p != nil {
				collect(p, put)
			}
		}
		return m
	}
}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func general() []metric {
	ofSurvey := ofPart(func(v *Values) *Survey { return v.Survey })
	return []metric{
		{
			kind: gauge, name: "cleave_build_info", help: "Always 1; the label is cleave's version.", labels: []string{"version"},
			collect: func(v *Values, put putter) { put.value(1, v.Version) },
		},
		{
			kind: gauge, name: "cleave_heap_bytes", help: "Size of cleave's heap.",
			collect: func(v *Values, put putter) { putKnown(put, v.HeapBytes) },
		},
		{
			kind: gauge, name: "cleave_findings", help: "The problems that `cleave status` lists. With the severity critical, pods can't start or write.", labels: []string{"kind", "severity", "device"},
			collect: func(v *Values, put putter) {
				for f, count := range v.Findings {
					put.value(float64(count), f.Kind, f.Severity, f.Device)
				}
			},
		},
		{
			kind: gauge, name: "cleave_storage_broken", help: "1 if a disk or a database that every pod needs is proven to be broken. A full or busy disk is not.",
			collect: func(v *Values, put putter) {
				if v.StorageBroken != nil {
					put.value(boolValue(*v.StorageBroken))
				}
			},
		},
		{
			kind: gauge, name: "cleave_install_undone", help: "1 if the kubelet or containerd no longer uses what `cleave install` has set up.",
			collect: func(v *Values, put putter) { put.value(boolValue(v.Undone)) },
		},
		{
			kind: gauge, name: "cleave_series_left_out", help: "Containers, pods, limits, emptyDirs, claims and images without their own series, because there are too many; the smallest are left out.", labels: []string{"kind"},
			collect: func(v *Values, put putter) {
				for _, of := range []struct {
					kind      string
					all, most int
				}{
					{"container", len(v.Containers), MaxContainers}, {"image", len(v.Images), MaxImages}, {"pod", len(v.Pods), MaxPods},
					{"limit", len(v.Limits), MaxLimits}, {"emptyDir", len(v.EmptyDirs), MaxEmptyDirs}, {"claim", len(v.Claims), MaxClaims},
				} {
					put.value(float64(max(0, of.all-of.most)), of.kind)
				}
			},
		},
		ofSurvey(metric{kind: gauge, name: "cleave_survey_age_seconds", help: "Time since images, containers and pods were last listed."}, func(s *Survey, put putter) {
			putKnown(put, s.AgeSeconds)
		}),
		ofSurvey(metric{kind: gauge, name: "cleave_survey_seconds", help: "How long the last listing of images, containers and pods took."}, func(s *Survey, put putter) {
			putKnown(put, s.Seconds)
		}),
		ofSurvey(metric{kind: counter, name: "cleave_walk_entries_total", help: "Inodes checked to measure disk usage, by reason.", labels: []string{"reason"}}, func(s *Survey, put putter) {
			putEach(put, s.Entries)
		}),
	}
}

// filesystem is a metric of each filesystem.
func filesystem(name, help string, value func(*Filesystem) *float64) metric {
	return metric{
		kind: gauge, name: "cleave_filesystem_" + name, help: help, labels: filesystemLabels,
		collect: func(v *Values, put putter) {
			for i := range v.Filesystems {
				f := &v.Filesystems[i]
				putKnown(put, value(f), f.Role, f.Device, f.Mountpoint)
			}
		},
	}
}

func known[T int | int64 | uint64](n T) *float64 { return new(float64(n)) }

func ifKnown[T int64 | uint64](n *T) *float64 {
	if n == nil {
		return nil
	}
	return known(*n)
}

func ofFilesystems() []metric {
	class := func(name, help string, value func(Class) uint64) metric {
		return metric{
			kind: gauge, name: "cleave_filesystem_class_" + name, help: help, labels: []string{"role", "device", "class"},
			collect: func(v *Values, put putter) {
				for i := range v.Filesystems {
					for _, c := range v.Filesystems[i].Classes {
						put.value(float64(value(c)), v.Filesystems[i].Role, v.Filesystems[i].Device, c.Class)
					}
				}
			},
		}
	}
	return []metric{
		filesystem("available_bytes", "Space available to all users on the filesystem of a role.", func(f *Filesystem) *float64 { return known(f.AvailableBytes) }),
		filesystem("capacity_bytes", "Size of the filesystem of a role.", func(f *Filesystem) *float64 { return known(f.CapacityBytes) }),
		class("used_bytes", "Space used by one class of data on the filesystem of a role.", func(c Class) uint64 { return c.Bytes }),
		class("used_inodes", "Inodes used by one class of data on the filesystem of a role.", func(c Class) uint64 { return c.Inodes }),
		filesystem("figures_age_seconds", "Age of the oldest figure for the filesystem of a role.", func(f *Filesystem) *float64 { return f.OldestSeconds }),
		filesystem("inodes", "Total inodes of the filesystem of a role; missing if it has no limit.", func(f *Filesystem) *float64 { return ifKnown(f.Inodes) }),
		filesystem("inodes_free", "Free inodes of the filesystem of a role; missing if it has no limit.", func(f *Filesystem) *float64 { return ifKnown(f.InodesFree) }),
		filesystem("kubelet_evicts", "1 if the filesystem of a role is short by a threshold for which the kubelet evicts pods; else 0.", func(f *Filesystem) *float64 {
			return new(boolValue(f.KubeletEvicts))
		}),
		filesystem("open_deleted_bytes", "Space used by deleted files that containers still have open.", func(f *Filesystem) *float64 { return ifKnown(f.OpenDeletedBytes) }),
		filesystem("prunable_bytes", "Space that `cleave prune` without flags would free on the filesystem of a role.", func(f *Filesystem) *float64 { return ifKnown(f.PrunableBytes) }),
		filesystem("prunable_inodes", "Inodes that `cleave prune` without flags would free on the filesystem of a role.", func(f *Filesystem) *float64 { return ifKnown(f.PrunableInodes) }),
		filesystem("reserved_bytes", "Space reserved for root on the filesystem of a role.", func(f *Filesystem) *float64 { return known(f.ReservedBytes) }),
		{
			kind: gauge, name: "cleave_filesystem_room_ratio", labels: append(slices.Clip(filesystemLabels), "resource"),
			help: "Share of the filesystem of a role that can still be used before it is short, for the resources bytes and inodes; negative once it is.",
			collect: func(v *Values, put putter) {
				for _, f := range v.Filesystems {
					putEach(put, f.Room, f.Role, f.Device, f.Mountpoint)
				}
			},
		},
		filesystem("short", "1 if the filesystem of a role has less space or inodes available than the kubelet's threshold, or, if it has none, than filesystems.minAvailablePercent or minInodesFreePercent; else 0.", func(f *Filesystem) *float64 {
			return new(boolValue(f.Short))
		}),
		{
			kind: gauge, name: "cleave_filesystem_short_in_seconds", labels: append(slices.Clip(filesystemLabels), "grower"),
			help: "Time until the filesystem of a role is short at its recent rate of growth, with the fastest-growing owner; missing if no shortage is forecast.",
			collect: func(v *Values, put putter) {
				for _, f := range v.Filesystems {
					putKnown(put, f.ShortInSeconds, f.Role, f.Device, f.Mountpoint, f.Grower)
				}
			},
		},
		{
			kind: gauge, name: "cleave_filesystem_host_writer_bytes", labels: append(slices.Clip(filesystemLabels), "writer", "path"),
			help: "Space used by the service or process of the host that is filling the filesystem of a role, with its largest file or folder; missing if there is none.",
			collect: func(v *Values, put putter) {
				for _, f := range v.Filesystems {
					if w := f.HostWriter; w != nil {
						put.value(float64(w.Bytes), f.Role, f.Device, f.Mountpoint, w.Name, w.Path)
					}
				}
			},
		},
		filesystem("stuck", "1 if the filesystem of a role does not respond or is missing, so that its figures are old; else 0.", func(f *Filesystem) *float64 {
			return new(boolValue(f.Stuck))
		}),
		filesystem("unattributed_bytes", "Used space without a known owner on the filesystem of a role. Below zero if files share extents.", func(f *Filesystem) *float64 {
			return ifKnown(f.UnattributedBytes)
		}),
		filesystem("unmeasured", "Folders on the filesystem of a role that are not measured yet.", func(f *Filesystem) *float64 { return known(f.Unmeasured) }),
		filesystem("used_bytes", "Used space on the filesystem of a role.", func(f *Filesystem) *float64 { return known(f.UsedBytes) }),
	}
}

func ofOwners() []metric {
	container := func(name, help string, value func(*Container) *uint64) metric {
		return metric{
			kind: gauge, name: "cleave_container_" + name, help: help, labels: containerLabels,
			collect: func(v *Values, put putter) {
				for i := range v.Containers[:min(len(v.Containers), MaxContainers)] {
					c := &v.Containers[i]
					putKnown(put, value(c), c.Namespace, c.Pod, c.UID, c.Container)
				}
			},
		}
	}
	pod := func(name, help string, value func(*Pod) *uint64) metric {
		return metric{
			kind: gauge, name: "cleave_pod_" + name, help: help, labels: podLabels,
			collect: func(v *Values, put putter) {
				for i := range v.Pods[:min(len(v.Pods), MaxPods)] {
					p := &v.Pods[i]
					putKnown(put, value(p), p.Namespace, p.Pod, p.UID)
				}
			},
		}
	}
	return []metric{
		container("logs_bytes", "Space used by the logs of a running container.", func(c *Container) *uint64 { return c.LogsBytes }),
		container("open_deleted_bytes", "Space used by deleted files that a running container still has open.", func(c *Container) *uint64 { return c.OpenDeletedBytes }),
		container("rootfs_bytes", "Space used by the writable layers of a running container and its earlier instances.", func(c *Container) *uint64 { return c.RootFSBytes }),
		{
			kind: gauge, name: "cleave_image_exclusive_bytes", help: "Space that deleting just this image would free, for the images with the highest values.", labels: []string{"image"},
			collect: func(v *Values, put putter) {
				for _, i := range v.Images[:min(len(v.Images), MaxImages)] {
					put.value(float64(i.ExclusiveBytes), i.Image)
				}
			},
		},
		pod("empty_dir_bytes", "Disk space used by the emptyDir volumes of a pod.", func(p *Pod) *uint64 { return p.EmptyDirBytes }),
		pod("held_bytes", "Space that ending the pod would free on all filesystems, as far as known.", func(p *Pod) *uint64 { return &p.HeldBytes }),
		pod("kubelet_bytes", "The pod's ephemeral storage as the kubelet counts it.", func(p *Pod) *uint64 { return p.KubeletBytes }),
		pod("logs_bytes", "Space used by the logs of a pod and its containers.", func(p *Pod) *uint64 { return p.LogsBytes }),
	}
}

func ofProxy() []metric {
	of := ofPart(func(v *Values) *Proxy { return v.Proxy })
	return []metric{
		of(metric{
			kind: histogram, name: "cleave_proxy_call_duration_seconds", labels: []string{"method"},
			help: "Duration of CRI calls through cleave, from the request's header to the end of the response. Streams without an end are left out.",
		}, func(p *Proxy, put putter) {
			for _, m := range p.Methods {
				if len(m.Within) != len(p.Bounds)+1 {
					continue
				}
				buckets := map[float64]uint64{}
				for i, bound := range p.Bounds {
					buckets[bound] = clamp.Uint64(m.Within[i])
				}
				put.histogram(clamp.Uint64(m.Within[len(p.Bounds)]), m.Seconds, buckets, m.Method)
			}
		}),
		of(metric{kind: counter, name: "cleave_proxy_no_space_total", help: "CRI calls that the runtime has failed for lack of space."}, func(p *Proxy, put putter) {
			put.value(float64(p.NoSpace))
		}),
		of(metric{kind: gauge, name: "cleave_proxy_calls_in_flight", help: "CRI calls in flight."}, func(p *Proxy, put putter) {
			put.value(float64(p.InFlight))
		}),
		of(metric{
			kind: counter, name: "cleave_proxy_calls_total", labels: []string{"method", "code"},
			help: "Completed CRI calls, by method and gRPC status. Method other is for methods outside the CRI, code none for aborted calls.",
		}, func(p *Proxy, put putter) {
			for _, m := range p.Methods {
				putEach(put, m.Codes, m.Method)
			}
		}),
		of(metric{kind: gauge, name: "cleave_proxy_connections", help: "Open connections to cleave's CRI socket."}, func(p *Proxy, put putter) {
			put.value(float64(p.Connections))
		}),
		of(metric{
			kind: counter, name: "cleave_proxy_fallbacks_total", labels: []string{"method", "reason"},
			help: "Requests and responses that were forwarded uncorrected because their interceptor failed.",
		}, func(p *Proxy, put putter) {
			for _, f := range p.Fallbacks {
				put.value(float64(f.Count), f.Method, f.Reason)
			}
		}),
	}
}

func ofReclaim() []metric {
	of := ofPart(func(v *Values) *Reclaim { return v.Reclaim })
	deletion := func(name, help string, value func(Deletion) int64) metric {
		return of(metric{kind: counter, name: "cleave_deletion" + name, help: help, labels: []string{"kind", "rule"}}, func(r *Reclaim, put putter) {
			for _, d := range r.Deletions {
				put.value(float64(value(d)), d.Kind, d.Rule)
			}
		})
	}
	return []metric{
		of(metric{kind: gauge, name: "cleave_decider_blind", help: "1 if eviction decisions are currently impossible, else 0; missing without reclaim.enabled and crio.correctEvictions. `cleave status` says why."}, func(r *Reclaim, put putter) {
			put.value(boolValue(r.Blind))
		}),
		of(metric{kind: gauge, name: "cleave_decider_paused", help: "1 while an operator has paused deletions and evictions, else 0."}, func(r *Reclaim, put putter) {
			put.value(boolValue(r.Paused))
		}),
		of(metric{kind: counter, name: "cleave_decisions_total", labels: []string{"outcome"}, help: "Decisions about the disks, by outcome; missing without reclaim.enabled and crio.correctEvictions."}, func(r *Reclaim, put putter) {
			putEach(put, r.Decisions)
		}),
		deletion("_expected_bytes_total", "Space that deletions were expected to free, by kind and rule.", func(d Deletion) int64 { return d.ExpectedBytes }),
		deletion("_gained_bytes_total", "Space that deletions freed, as reported by the filesystem.", func(d Deletion) int64 { return max(0, d.GainedBytes) }),
		deletion("s_failed_total", "Failed deletions, by kind and rule.", func(d Deletion) int64 { return d.Failed }),
		deletion("s_total", "Deletions, by kind and rule (docs/rules.md).", func(d Deletion) int64 { return d.Count }),
		of(metric{kind: counter, name: "cleave_evictions_failed_total", help: "Failed evictions: the pod is still running."}, func(r *Reclaim, put putter) {
			put.value(float64(r.EvictionsFailed))
		}),
		of(metric{kind: counter, name: "cleave_evictions_total", labels: []string{"reason"}, help: "Pods that cleave has evicted, by reason. Evictions for limits are the kubelet's, and are not counted."}, func(r *Reclaim, put putter) {
			putEach(put, r.Evictions)
		}),
		of(metric{kind: counter, name: "cleave_kubelet_wait_seconds_total", help: "Time that the kubelet's calls of ImageFsInfo have waited for cleave to end a shortage."}, func(r *Reclaim, put putter) {
			put.value(r.WaitSeconds)
		}),
		of(metric{kind: gauge, name: "cleave_kubelet_waiting", help: "Calls of the kubelet that are waiting for cleave to end a shortage."}, func(r *Reclaim, put putter) {
			put.value(float64(r.Waiting))
		}),
		of(metric{
			kind: counter, name: "cleave_kubelet_waits_total", labels: []string{"result"},
			help: "Calls of the kubelet that waited or were failed for a shortage, by result: relieved, deferred, corrected, reported, unable, urgent, timeout, stopped or cancelled.",
		}, func(r *Reclaim, put putter) { putEach(put, r.Waits) }),
		of(metric{
			kind: gauge, name: "cleave_forecast_seconds", labels: []string{"signal"},
			help: "Seconds until a hard threshold is met at the current rate; missing if the value does not fall, or for more than a day.",
		}, func(r *Reclaim, put putter) {
			putEach(put, r.Forecast)
		}),
		of(metric{
			kind: counter, name: "cleave_records_total", labels: []string{"result"},
			help: "Records of decisions, by result: written, dropped because of a full queue, or failed.",
		}, func(r *Reclaim, put putter) {
			putEach(put, r.Records)
		}),
	}
}

func ofAssessments() []metric {
	of := ofPart(func(v *Values) *Reclaim { return v.Reclaim })
	disk := func(name, help string, collect func(Assessment, putter), labels ...string) metric {
		return metric{kind: gauge, name: "cleave_assessment_" + name, help: help, labels: append([]string{"signal"}, labels...), collect: func(v *Values, put putter) {
			for _, a := range v.Assessments {
				collect(a, put)
			}
		}}
	}
	return []metric{
		disk("room_ratio", "Share of a filesystem's space or inodes that is available above the line at which it is short; negative below it.", func(a Assessment, put putter) {
			put.value(a.RoomRatio, a.Signal)
		}),
		disk("left_seconds", "Time until a filesystem is short at its present rate; missing while it is not filling.", func(a Assessment, put putter) {
			putKnown(put, a.LeftSeconds, a.Signal)
		}),
		disk("cause_ratio", "Share of a filesystem that each of its first three causes has taken, with what protects a pod from eviction. Kinds are pod, earlier, host and runtime.", func(a Assessment, put putter) {
			for _, c := range a.Causes[:min(len(a.Causes), maxCauses)] {
				put.value(c.Ratio, a.Signal, c.Kind, c.Namespace, c.Pod, c.UID, c.Protection)
			}
		}, "kind", "namespace", "pod", "uid", "protection"),
		of(metric{kind: gauge, name: "cleave_pod_hold_seconds", labels: podLabels, help: "Time for which cleave still keeps a pod from starting; missing for all other pods."}, func(r *Reclaim, put putter) {
			for _, h := range r.HeldBack[:min(len(r.HeldBack), MaxPods)] {
				put.value(h.LeftSeconds, h.Namespace, h.Pod, h.UID)
			}
		}),
	}
}

func ofKubelet() []metric {
	part := ofPart(func(v *Values) *Kubelet { return v.Kubelet })
	of := func(name, help string, collect func(*Kubelet, putter)) metric {
		return part(metric{kind: gauge, name: "cleave_kubelet_" + name, help: help}, collect)
	}
	return []metric{
		{
			kind: gauge, name: "cleave_kubelet_eviction_age_seconds", labels: []string{"reason"},
			help:    "Time since the kubelet last evicted a pod, by reason: node-space, node-inodes, pod-limit, container-limit or volume-limit; missing if cleave has seen no such eviction.",
			collect: func(v *Values, put putter) { putEach(put, v.KubeletEvictions) },
		},
		of("problems", "In mode crio: number of problems that give the kubelet a wrong view of the disks. `cleave status` lists them.", func(k *Kubelet, put putter) {
			put.value(float64(k.Problems))
		}),
		of("summary_right", "In mode crio: 1 if the kubelet's summary shows the disks correctly, 0 if not; missing while unknown.", func(k *Kubelet, put putter) {
			if k.SummaryRight != nil {
				put.value(boolValue(*k.SummaryRight))
			}
		}),
		of("told_split", "In mode crio: 1 if cleave reported separate disks for images and containers to the kubelet, 0 if it reported one.", func(k *Kubelet, put putter) {
			put.value(boolValue(k.Split))
		}),
		of("unmeasured_containers", "In mode crio: containers that the kubelet does not measure until they are recreated.", func(k *Kubelet, put putter) {
			put.value(float64(k.Unmeasured))
		}),
	}
}
