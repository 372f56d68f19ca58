package api

// The routes of the daemon's control socket, with the types of request and answer. These are declared
// beside the code that prints them, in internal/view unless another package is named.
const (
	// StatusPath (GET) answers with a Status.
	StatusPath = "/v1/status"
	// SearchPath (POST) takes a SearchRequest, has the largest folders found, and answers with a Status.
	SearchPath = "/v1/search"
	// BalancePath (POST) takes a BalanceRequest, and measures the usage without an owner for the next status.
	BalancePath = "/v1/balance"
	// TopPath (GET) answers with a top.Node.
	TopPath = "/v1/top"
	// UsagePath (GET) answers with a node.Usage.
	UsagePath = "/v1/usage"
	// PodsPath (GET) answers with a list of podusage.Pod. It has the node's pods watched for a while, which
	// StatusPath does only while a disk is short.
	PodsPath = "/v1/pods"
	// NearLimitsPath (GET) answers with a list of podusage.NearLimit. It has the pods watched, too.
	NearLimitsPath = "/v1/near-limits"
	// PressurePath (GET) reads the node's condition, and answers with a Pressure, or null without an API server. The
	// status has the result for some seconds.
	PressurePath = "/v1/pressure"
	// FailuresPath (GET) looks for pods that fail for lack of space, and at the kernel's limits. The status has these
	// Failures for some seconds. It also has the node's health checked anew.
	FailuresPath = "/v1/failures"
	// HoldersPath (GET) answers with every node.Holder; a status has only the largest.
	HoldersPath = "/v1/holders"
	// FoldersPath (POST) takes a FoldersRequest, and answers with a du.Report.
	FoldersPath = "/v1/folders"
	// DuPath (POST) takes a du.Request, and answers with a du.Report.
	DuPath = "/v1/du"
	// DuProgressPath (POST) takes a du.ProgressRequest, and answers with the du.Progress of the search that is under way.
	DuProgressPath = "/v1/du/progress"
	// PastPath (GET) answers with a Past.
	PastPath = "/v1/past"
	// EvictionsPath (POST) takes an EvictionsRequest, and answers with episode.Facts.
	EvictionsPath = "/v1/evictions"
	// ExplainPath (POST) takes an ExplainRequest, and answers with an Explained.
	ExplainPath = "/v1/explain"
	// SurveyPath (GET) surveys the garbage, and answers with a fix.Prunable, or null if that takes long. The
	// status has the result for about a minute.
	SurveyPath = "/v1/prunable"
	// KeepPath (GET) answers with the patterns of images.keep.
	KeepPath = "/v1/keep"
	// PrunedPath (POST) takes the explain.Event of a prune, for the history.
	PrunedPath = "/v1/pruned"
	// PlanPath (GET) answers with a Plan: what would be reclaimed for each signal.
	PlanPath = "/v1/plan"
	// CollectPath (POST) takes a CollectRequest, collects garbage or says what it would delete, and answers with a Collected.
	CollectPath = "/v1/collect"
	// PausePath (POST) takes an evict.PauseRequest, and answers with an evict.Paused.
	PausePath = "/v1/pause"
	// RequestsPath (GET) answers with Requests.
	RequestsPath = "/v1/requests"
	// PeaksPath (GET) answers with a sizing.NodeUsage.
	PeaksPath = "/v1/peaks"
	// HandoverPath (POST) starts a successor, and answers with a [Handover].
	HandoverPath = "/v1/handover"
	// MetricsPath (GET) answers in Prometheus' text format.
	MetricsPath = "/metrics"
)
