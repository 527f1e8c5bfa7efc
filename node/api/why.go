package api

// Why is the response of GET /v1/why, which `weir why` displays. It has the load on the cluster, measured for half a
// second, and the bottleneck of each pipeline. The doc tags describe the fields in the OpenAPI document.
type Why struct {
	// Limits has the bottlenecks. Where a doc tag says that something "limits", it means that it is the bottleneck.
	Limits []Limit    `json:"limits" doc:"one for each pipeline"`
	Roles  []RoleLoad `json:"roles" doc:"the roles that limit first, then the busiest"`
	Edges  []EdgeLoad `json:"edges" doc:"in the order of the roles that they lead to"`
	Nodes  []NodeLoad `json:"nodes" doc:"those that responded, the busiest first"`
	Silent []string   `json:"silent,omitempty" doc:"nodes that did not respond in time"` // unresponsive nodes
	Dead   []string   `json:"dead_nodes,omitempty" doc:"nodes that have died and were not evicted"`

	// Unhealthy and SickDisks list the unhealthy nodes and disks.
	Unhealthy map[string][]SickNode `json:"sick_nodes,omitempty" doc:"nodes that are unhealthy now, by pipeline"`

	SickDisks []SickDisk `json:"sick_disks,omitempty" doc:"as in the status"`

	// NoCopy has the warnings about state that lacks a backup replica.
	NoCopy map[string][]string `json:"no_copy,omitempty" doc:"as in the status, by pipeline"`
}

// Limit is the bottleneck of a pipeline: the reason why it does not run faster.
type Limit struct {
	Pipeline string `json:"pipeline"`
	// Cause is a stable identifier for programs to match on.
	Cause Cause `json:"cause" doc:"a stable identifier; none: there is no bottleneck"`
	// Role is the role that is the bottleneck or, if an edge is, the role to which that edge leads.
	Role string `json:"role,omitempty" doc:"the bottleneck, or the target of the edge that is the bottleneck"`
	// Text describes the bottleneck, with measurements.
	Text   string `json:"text" doc:"the bottleneck, with its measurements"`
	Advice string `json:"advice,omitempty" doc:"what to do"`
	// Lags repeats the part of Text that says how far the taps are behind their input, and how far the watermarks have
	// advanced.
	Lags string `json:"lags,omitempty" doc:"the part of text about lags and watermarks, which the status has too"`

	// These fields serve to word Text for a client without a token.
	PublicReason string `json:"-"` // that of the pipeline
	FilterHint   string `json:"-"` // the part of Text that quotes a filter
}

// Cause classifies a Limit.
type Cause string

// The causes. The manual explains each of them in docs/reference/operations/status.md.
const (
	CauseNone        Cause = "none"
	CauseUnknown     Cause = "unknown"
	CauseFailed      Cause = "failed"
	CausePaused      Cause = "paused"
	CauseNoNode      Cause = "no-node" // a role has no available node
	CauseSlowProgram Cause = "slow-program"
	CauseFewHandlers Cause = "few-handlers" // a role waits for its program or endpoint, with less than the default concurrency
	CauseSlowSink    Cause = "slow-sink"
	CauseStoreAway   Cause = "store-away" // a sink's store, or that of the dead letters, is unavailable
	CauseSlowTap     Cause = "slow-tap"
	CauseSkewedKey   Cause = "skewed-key"
	CauseSlowNode    Cause = "slow-node"
	CauseSickNode    Cause = "sick-node"  // a node or its disk is unhealthy
	CauseSlowVoter   Cause = "slow-voter" // jobs wait for the disks of the leader or of most voters
	CauseMemory      Cause = "memory"     // a node's memory budget for records is too small
	CauseRetry       Cause = "retry"      // a program or endpoint fails, or has asked for a retry
	CauseLoading     Cause = "loading"    // a function is still importing its module or building its class
	CauseRate        Cause = "rate"       // a role is at its rate limit
	CauseQuarantine  Cause = "quarantine" // records that were on a crashed node are being retried one at a time
	CauseBranch      Cause = "branch"     // a merge or an ordered role waits for slow records upstream
	CauseNetworkLoss Cause = "network-loss"
	CauseRelay       Cause = "relay" // records wait for a node that forwards their packets
	CauseLink        Cause = "link"  // records wait for the round trip of a link
	CauseCPU         Cause = "cpu"
	CauseBehind      Cause = "behind" // a tap lags or jobs are waiting, although no role is a bottleneck
)

// RoleLoad is the load of a role, summed over its nodes. Busy, Blocked and Idle are the fractions of time that its
// handlers spend working, waiting to emit, and waiting for input. They add up to 1.
type RoleLoad struct {
	Pipeline  string  `json:"pipeline"`
	Role      string  `json:"role"`
	Nodes     int     `json:"nodes"`
	Handlers  int     `json:"handlers"`
	Busy      float64 `json:"busy"`
	Blocked   float64 `json:"blocked"`
	Idle      float64 `json:"idle"`
	PerSecond float64 `json:"records_per_s"`
	Lag       Lag     `json:"lag,omitzero" doc:"of a tap that knows it"`

	LinesPerSecond float64 `json:"lines_per_s" doc:"as in the status, so over a longer period than the other figures"`
}

// EdgeLoad is the load of an edge, summed over its links.
type EdgeLoad struct {
	Pipeline         string  `json:"pipeline"`
	From             string  `json:"from"`
	To               string  `json:"to"`
	PerSecond        float64 `json:"records_per_s"`
	InflightRecords  int64   `json:"inflight_records"`
	CreditUsed       int64   `json:"credit_used"`  // records that were sent, and that no handler has taken yet
	CreditLimit      int64   `json:"credit_limit"` // CreditUsed plus the remaining credit
	RedeliveredTotal uint64  `json:"redelivered_total"`
	DroppedTotal     uint64  `json:"dropped_total"`
}

// NodeLoad is the CPU and memory usage of a node.
type NodeLoad struct {
	ID          string  `json:"id"`
	CPU         float64 `json:"cpu" doc:"how many CPUs the node and its programs use"`
	RSSBytes    int64   `json:"rss_bytes"`
	HeldBytes   int64   `json:"held_bytes"`   // memory taken up by unacked records
	MemoryBytes int64   `json:"memory_bytes"` // the memory budget for those records
}
