package policy

// Reason says why an action is taken.
type Reason string

// The reasons for which a disk has no victim. Records, JSON and the Go API have these values as NoVictim, so they stay.
const (
	// Forecast says that the threshold is not met yet.
	Forecast Reason = "Forecast"
	// Measuring says that the shortage is seconds old: it may end by itself, and the latest writes have no owner yet.
	Measuring Reason = "Measuring"
	// Releasing says that freed space will end the shortage.
	Releasing Reason = "AwaitFreed"
	// NoPods says that no pod can be ranked.
	NoPods Reason = "SYN-24"
	// NoHistory says that it is not known yet who has grown.
	NoHistory Reason = "SYN-43"
	// NoCause says that no running pod is known to have caused the shortage.
	NoCause Reason = "OnlyWhoHelps"
	// HostIsCause says that most of the growth belongs to no pod.
	HostIsCause Reason = "HoldFire"
	// CauseProtected says that the pods that have caused the shortage may not be evicted.
	CauseProtected Reason = "Protected"
	// AllCritical says that all pods are static or critical.
	AllCritical Reason = "SYN-28"
	// EvictionLimit says that too many pods were evicted within the hour.
	EvictionLimit Reason = "BreakStorms"
	// KubeletIsRight says that the kubelet of mode crio picks the same pod as with current figures.
	KubeletIsRight Reason = "LeftToKubelet"
)

// The reasons that no record has. Each completes a sentence for people.
const (
	EnoughSpace    Reason = "the disk has enough free space"
	PullsHaveSpace Reason = "the running pulls fit"
	BelowThreshold Reason = "the disk is below its threshold"

	StoppingPulls  Reason = "pulls are being stopped"
	Deleted        Reason = "deleting may be enough"
	NextPass       Reason = "no pod goes before the kubelet's next pass"
	PressureNeeded Reason = "the shortage would return unless the node reports DiskPressure"

	Urgent      Reason = "the kubelet's next pass would be too late"
	PassWaits   Reason = "the kubelet is about to evict a pod"
	NoPassWaits Reason = "no pass of the kubelet can wait"

	Paused         Reason = "cleave is paused"
	GarbageUnknown Reason = "cleave can't find out what may be deleted"
	KubeletDeletes Reason = "the kubelet can end the shortage by deleting images, which cleave may not"
	Unmeasured     Reason = "cleave lacks a fact that an eviction needs"
	MayNotEvict    Reason = "evictions are off, or one has just failed"
	SlowDeletion   Reason = "the disk would be full before cleave has finished deleting"
	SlowEviction   Reason = "the eviction in progress frees no space in time"
)
