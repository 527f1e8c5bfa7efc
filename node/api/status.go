// Package api defines the HTTP API of a node: its request and response types, its server, and a client.
//
// Other packages register their routes in a Table, which generates the OpenAPI document from their Go types. Serve
// serves the Table on a Unix socket, where the owning user may do everything, and on TCP, where a request passes three
// checks:
//
//  1. Is there capacity for the connection? connLimiter decides that.
//  2. Do the Host and Origin headers belong to this node? namedListener knows the node's host names.
//  3. Does the client's access token allow the route? routeAuthorizer decides that.
//
// In addition to the goroutines of net/http, each request with a token has a goroutine that verifies the token
// periodically.
package api

import (
	"context"
	"strconv"

	"weir/internal/failure/reasoncode"
)

// Source provides the status that the API serves. A node implements it.
type Source interface {
	// Status collects the state of the entire cluster by querying every live node. A node that does not respond within
	// a second is represented by its last report.
	Status(ctx context.Context) (Status, error)
}

// Status is the state of the cluster as one node sees it. It is the response of GET /v1/status, and what `weir status`
// displays. The field names are stable.
type Status struct {
	Cluster string   `json:"cluster"`
	Node    string   `json:"node,omitempty" doc:"the node that has responded"`
	Epoch   uint64   `json:"epoch"` // increases whenever the roster or a pipeline's graph changes
	Leader  string   `json:"leader"`
	Term    uint64   `json:"term"`
	Quorum  bool     `json:"quorum"`
	Voters  []string `json:"voters"`
	// VotersThere lists the available voters: those that responded and can still vote. It excludes those that are dead or
	// unresponsive, and those that have restarted without their Raft state.
	VotersThere []string   `json:"voters_there"`
	Elections   []Election `json:"elections"`
	Nodes       []Node     `json:"nodes"`
	Edges       []Edge     `json:"edges"`
	Roles       []Role     `json:"roles"`
	Pipelines   []Pipeline `json:"pipelines"`
	// FeatureVersion is the cluster's feature version. It increases when the cluster first uses a newer feature.
	FeatureVersion int `json:"rules,omitempty"`
	// LogID identifies the cluster's Raft log, and so tells apart two clusters with one secret. It is empty until there is a log.
	LogID string `json:"log_id,omitempty"`
	// Risks lists the single points of failure. It is only set if the cluster spans several machines or zones.
	Risks []Risk `json:"risks,omitempty"`
	// SickDisks lists the unhealthy disks, sorted by node.
	SickDisks []SickDisk `json:"sick_disks,omitempty"`
}

// Election is a change of Raft leader, as applied by the responding node.
type Election struct {
	Term        uint64 `json:"term"`
	Leader      string `json:"leader"`
	CommittedMS int64  `json:"committed_ms"` // when the leader committed its first entry, in Unix milliseconds

	Reason string `json:"reason,omitempty"` // why the previous leader stepped down, if it was unhealthy
}

// Node is the status of one node in the roster, which is the list of the cluster's members.
type Node struct {
	ID          string   `json:"id"`
	Addr        string   `json:"addr"`
	PID         int      `json:"pid"`
	Roles       []string `json:"roles"`
	Tags        []string `json:"tags,omitempty"`
	State       string   `json:"state"` // alive, draining, suspect, dead or left
	Voter       bool     `json:"voter"`
	VoteLost    bool     `json:"vote_lost,omitempty"` // the node responds, but has restarted without its Raft state
	Leader      bool     `json:"leader"`
	CPUSeconds  float64  `json:"cpu_seconds"` // used by the node's own process since it started, excluding its programs
	RSSBytes    int64    `json:"rss_bytes"`
	HeldBytes   int64    `json:"held_bytes"`   // memory used by the records that the node has sent and that are not acked yet
	MemoryBytes int64    `json:"memory_bytes"` // the limit on HeldBytes

	NotRunning map[string]string `json:"not_running,omitempty"` // "pipeline/role" -> why that assigned role does not run here
	// NotRunningCodes classifies each entry of NotRunning.
	NotRunningCodes map[string]reasoncode.Code `json:"not_running_codes,omitempty"`
	// StateHash is equal on all nodes that have the same replicated state. It is empty if the node did not respond.
	StateHash string `json:"state_hash,omitempty"`
	Machine   string `json:"machine,omitempty"` // host name and IP address, as far as they are known
	Zone      string `json:"zone,omitempty"`
	Version   string `json:"version,omitempty"` // the release of weir that the node runs, or ran last
	// ClockOffsetMS is how far the node's clock is ahead of the cluster's median. It is set only beyond a minute.
	ClockOffsetMS int64 `json:"clock_offset_ms,omitempty"`
}

// NotRunningCode classifies the reason why "pipeline/role" does not run on the node. It returns "" if there is none.
func (n Node) NotRunningCode(name string) reasoncode.Code {
	return n.NotRunningCodes[name]
}

// Role is the status of one role on one node. Totals count from the start of the role on that node. Together, the busy,
// blocked and idle times grow by one second per second for each handler.
type Role struct {
	Pipeline string `json:"pipeline"`
	Role     string `json:"role"`
	// Kind is "tap", "sink", "merge", or the way in which the role's program is run:
	//
	//   - "each": a process for each record
	//   - "line": long-lived processes that exchange lines with weir
	//   - "frame": the same, but each record is wrapped in a JSON envelope
	//   - "http": calls to an endpoint
	//   - "whole": one run over all input
	Kind           string  `json:"kind"`
	Node           string  `json:"node"`
	Handlers       int     `json:"handlers"`        // concurrency; for a tap, the number of partitions that it reads
	BusySeconds    float64 `json:"busy_seconds"`    // time spent working
	BlockedSeconds float64 `json:"blocked_seconds"` // time spent waiting for credit or memory, because downstream roles are slower
	IdleSeconds    float64 `json:"idle_seconds"`    // time spent with nothing to do
	RecordsTotal   uint64  `json:"records_total"`   // read by a tap, written by a sink, handled by any other
	// LinesPerSecond is measured over a period that is long enough to hold several increases.
	LinesPerSecond float64 `json:"lines_per_s,omitempty" doc:"how fast a tap reads lines, or any other role finishes those of its input"`
	// Halted reports that a slow role starts no new calls to its program or endpoint, because its node or its run is
	// stopping.
	Halted bool `json:"halted,omitempty"`
	// Ahead reports that a sink is ahead of the checkpoint: it may have stored the results of records that a restart would
	// read again.
	Ahead bool `json:"ahead,omitempty"`
	// CallWaitMS applies to a slow role. It is how long the node, if it were told to stop, would wait for a call that is in
	// progress, in milliseconds.
	CallWaitMS int64 `json:"call_wait_ms,omitempty"`
}

// Edge is the status of one edge of a pipeline, summed over its links. The senders count the totals. For a dead node,
// they come from its last report.
type Edge struct {
	Pipeline         string `json:"pipeline"`
	From             string `json:"from"` // role, or role.port
	To               string `json:"to"`
	Links            int    `json:"links"`
	InflightRecords  int64  `json:"inflight_records"` // sent but not yet acked
	CreditUsed       int64  `json:"credit_used"`      // sent but not yet dequeued by the receiver
	CreditLimit      int64  `json:"credit_limit"`
	RecordsTotal     uint64 `json:"records_total"` // distinct records passed to the edge
	DeliveriesTotal  uint64 `json:"deliveries_total"`
	RedeliveredTotal uint64 `json:"redelivered_total"`
	Lossy            bool   `json:"lossy,omitempty"`
	DroppedTotal     uint64 `json:"dropped_total,omitempty"` // dropped by a lossy edge; these are neither acked nor in flight
	// SuspectRecords counts the records that may have crashed a node, and are therefore redelivered one at a time.
	SuspectRecords int64 `json:"suspect_records,omitempty"`
	// RetryRecords counts the records that the receiver returned for a later retry.
	RetryRecords int64 `json:"retry_records,omitempty"`
	// FirstRedeliveredMS is when the first redelivered record was acked, in Unix milliseconds. It is 0 if there was
	// none.
	FirstRedeliveredMS int64 `json:"first_redelivered_ms,omitempty"`
	P99US              int64 `json:"p99_us"` // 99th percentile of the time from sent to handled, in microseconds

	// The following fields are only set if records have crossed the network.

	BatchBytesTotal  uint64  `json:"batch_bytes_total,omitempty"` // sent to other nodes, before compression
	WireBytesTotal   uint64  `json:"wire_bytes_total,omitempty"`  // sent to other nodes, after compression
	CompressionRatio float64 `json:"compression_ratio,omitempty"` // BatchBytesTotal / WireBytesTotal

	// The following fields are only set if the edge has a key. Keys are hashed into 256 slots, each owned by one node.

	Key   string         `json:"key,omitempty"`   // in the syntax of a pipeline file
	Slots map[string]int `json:"slots,omitempty"` // node -> number of slots that it owns
	// WaitingSlots counts the slots whose records are held back because the slot is moving to another node. They wait until
	// there is a link to the new owner, and the previous owner is done with the slot.
	WaitingSlots int    `json:"waiting_slots,omitempty"`
	NoKeyLines   uint64 `json:"no_key_lines_total,omitempty"` // lines that lack the key
}

// Pipeline is the status and progress of one pipeline.
type Pipeline struct {
	Name     string   `json:"name"`
	Version  uint64   `json:"version"`
	Graph    string   `json:"graph"` // in the syntax of a pipeline file
	Roles    []string `json:"roles"`
	State    string   `json:"state"`            // waiting, running, scheduled (between runs), paused, ending, finished or failed
	Reason   string   `json:"reason,omitempty"` // why it is waiting or has failed, or a remark on how it is running
	ExitCode int      `json:"exit_code,omitempty"`
	// PublicReason replaces Reason for a client without a token.
	PublicReason string `json:"-"`
	// Retrying is set while a role waits to repeat a failed operation.
	Retrying bool `json:"retrying,omitempty"`
	// Stranded lists the partitions, as "role/partition", that wait for a node which has left the roster.
	Stranded []string `json:"stranded,omitempty"`
	// FinishingCalls is set after a failure, until the calls that were in flight have returned and are stored.
	FinishingCalls bool `json:"finishing_calls,omitempty"`
	// FinishingRecords is set while the state is "paused".
	FinishingRecords int64 `json:"finishing_records,omitempty" doc:"records that a pause has yet to finish"`
	// Resumes is set after a failure if `weir apply` would resume the pipeline, and not start it over.
	Resumes    bool     `json:"goes_on,omitempty"`
	Paused     []string `json:"paused,omitempty"` // targets for `weir resume`: the pipeline, or pipeline/role
	Ending     []string `json:"ending,omitempty"` // edges and roles that an update has removed, and that are still draining
	LinesIn    uint64   `json:"lines_in"`
	LinesOut   uint64   `json:"lines_out"`
	BytesIn    uint64   `json:"bytes_in"`
	BytesOut   uint64   `json:"bytes_out"` // size of the records that sinks have written, before any compression
	RecordsIn  uint64   `json:"records_in"`
	RecordsOut uint64   `json:"records_out"`
	Duplicates uint64   `json:"duplicates"` // records that a sink dropped because it already had them
	// Nondeterministic counts the records whose lines may have been stored twice. That happens if a crash leaves a result
	// half stored, and the program then produces a different result for the same input. The sink or stateful role stores
	// the second result in full, so that no line is lost.
	Nondeterministic uint64 `json:"nondeterministic,omitempty"`
	// ErrLost counts the lines that programs wrote to stderr, and that were dropped instead of being emitted on the port "err".
	ErrLost      uint64        `json:"err_lost,omitempty"`
	FailedLines  uint64        `json:"failed_lines,omitempty"`  // lines stored as dead letters since the roles started
	Deduped      uint64        `json:"deduped,omitempty"`       // lines dropped by dedupe roles since they started
	FailingRoles []string      `json:"failing_roles,omitempty"` // steps and sinks in which every line has failed since they started
	Dead         []DeadLetters `json:"dead,omitempty"`          // dead letter counts by role
	Taps         []Tap         `json:"taps"`
	Missing      []Missing     `json:"missing,omitempty"` // fields that most lines lack

	LinesInPerSecond  float64 `json:"lines_in_per_s,omitempty" doc:"how fast its taps read lines"`
	LinesOutPerSecond float64 `json:"lines_out_per_s,omitempty" doc:"how fast lines reach its sinks, even if they wait there in an open file"`

	RejectedRequests []RejectedRequests `json:"rejected_requests,omitempty" doc:"requests that HTTP taps have rejected since they started"`
	EmptyGets        uint64             `json:"empty_gets,omitempty" doc:"GET requests that HTTP taps have taken for health checks"`

	ReadsFiles bool `json:"reads_files,omitempty" doc:"all taps have records: file, so its records are files"`

	LongestFile *RunningFile `json:"longest_file,omitempty" doc:"the file that has been running longest; absent if no program works on a file"`

	StoreDetours []string `json:"store_detours,omitempty" doc:"a sentence for each node whose files pass through another node, because it cannot use the object store"`

	// NewDeadLines counts the lines in the dead letters that the run has added to the store.
	// Only a run with --max-dead counts them.
	NewDeadLines uint64 `json:"new_dead_lines,omitempty"`
	// DeadPortLines counts the lines that roles have sent through a port "dead".
	DeadPortLines uint64 `json:"dead_port_lines,omitempty"`

	// InSinceMS and OutSinceMS are the start times of the input and output counters. A node that has stopped counts
	// up to the last status request that it responded to.
	InSinceMS  int64 `json:"in_since_ms,omitempty" doc:"after a restart: when the counts of its taps began"`
	OutSinceMS int64 `json:"out_since_ms,omitempty" doc:"after a restart: when the counts of its sinks began"`

	// Lag is how much input the taps have yet to get acked, like consumer lag in Kafka.
	Lag      []Lag     `json:"lag,omitempty" doc:"the sum over its taps, one for each unit; absent if no tap knows its lag"`
	RoleLags []RoleLag `json:"role_lags,omitempty" doc:"one for each tap that measures its lag"`
	Behind   bool      `json:"behind,omitempty" doc:"a tap is far behind its input, whatever the state is"`

	Watermarks []Watermark `json:"watermarks,omitempty" doc:"one for each window over unbounded input"`

	Calls []RoleCalls `json:"calls,omitempty" doc:"one for each program or endpoint that has remember or a rate, or is slow"`
	// NodeCalls includes the nodes that have died, with their last report.
	NodeCalls map[string]uint64 `json:"node_calls,omitempty" doc:"how many calls each node has made to programs and endpoints"`
	// EditedModules has no entry for most roles.
	EditedModules map[string][]string `json:"edited_modules,omitempty" doc:"by role, the modules of which a node has loaded different versions"`

	Code []RoleCode `json:"code,omitempty" doc:"on long-running nodes, one for each role that runs a program or a function"`

	Shards []Shard `json:"shards,omitempty" doc:"where the state of its roles is"`
	// NoCopy has the warnings about under-replicated state.
	NoCopy []string `json:"no_copy,omitempty" doc:"a sentence for each role whose state lacks its second copy"`

	Unhealthy []SickNode `json:"sick_nodes,omitempty" doc:"one for each role and node, also if it has recovered"`

	Schedule *Schedule `json:"schedule,omitempty" doc:"absent if it has none"`
}

// Rate formats a number of lines per second with its unit, which is files if the pipeline reads only those.
func (p Pipeline) Rate(perSecond float64) string {
	if p.ReadsFiles {
		return Decimal(perSecond) + " files/s"
	}
	return Decimal(perSecond) + " lines/s"
}

// Decimal is like Count for a measurement. A value below 10 has two significant digits, so that a slow rate is not shown as 0.
func Decimal(value float64) string {
	if value >= 10 {
		return Count(uint64(value + 0.5))
	}
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(value, 'g', 2, 64), 64) // cannot fail
	return strconv.FormatFloat(rounded, 'f', -1, 64)
}

// Missing reports a field that the pipeline file refers to, but that had no value in more than half of the lines. That
// suggests a misspelled name. The field may be the key of an edge, a column of a sink, or an input of an aggregate.
type Missing struct {
	What    string `json:"what"` // such as "the key json:id of a -> b"
	Lines   uint64 `json:"lines"`
	Missing uint64 `json:"missing"`        // how many of Lines lacked it; for a column, estimated after the first 1000 lines
	Near    string `json:"near,omitempty"` // a likely correction: a similar name that occurs in one of those lines
}

// DeadLetters is the number of a role's dead letters, according to the nodes' reports. Evicted nodes do not count.
type DeadLetters struct {
	Role    string `json:"role"`
	Letters int    `json:"letters"`
}

// Tap is the status of one partition of a tap, summed over the nodes that have read it.
type Tap struct {
	Role      string `json:"role"`
	Partition string `json:"partition"`
	Node      string `json:"node"`            // the node that reads it; empty if there is none yet
	Claim     uint64 `json:"claim,omitempty"` // number of that node's claim (its fencing token); 0 if the Raft log has none
	Read      uint64 `json:"read"`            // records read since the nodes started
	Acked     uint64 `json:"acked"`
	Done      bool   `json:"done"`
	Files     Files  `json:"files,omitzero"`

	Unreadable string `json:"unreadable,omitempty"` // one of the files that cannot be opened, and the reason

	Idle string `json:"idle,omitempty" doc:"what a tap that follows or watches files waits for, such as the newline of a line"`

	// OpenBytes is the size of an incomplete last line or multi-line event, which is left for the next run.
	OpenBytes int64 `json:"open_bytes,omitempty" doc:"with until: end, the text that waits for the next run, since its line or event has not ended"`

	// SetAside counts the pieces of malformed input that a tap has skipped. A tap with unbounded input skips them instead
	// of failing.
	SetAside       uint64 `json:"set_aside,omitempty" doc:"bad items that an unbounded tap has skipped since the nodes started"`
	SetAsideReason string `json:"set_aside_reason,omitempty" doc:"one of these items, and what is wrong with it"`

	Lag      Lag    `json:"lag,omitzero" doc:"absent if it is not known"`
	LagError string `json:"lag_error,omitempty" doc:"why the lag cannot be measured now"`

	Limit TapLimit `json:"limit,omitzero" doc:"absent unless the tap has stopped at the --limit of a run"`
}

// TapLimit describes where --limit has stopped a tap. It covers all partitions of the tap.
type TapLimit struct {
	Reached       bool  `json:"reached"`
	Lines         int64 `json:"lines" doc:"lines that the tap has read"`
	OversizeLines int64 `json:"oversize_lines,omitempty" doc:"lines of the next record, if that exceeds the limit and cannot be split"`
}

// Files counts the files that a tap has seen since its nodes started.
type Files struct {
	New      int `json:"new"`         // read for the first time
	Resumed  int `json:"resumed"`     // read from the position where an earlier read had stopped
	Replaced int `json:"replaced"`    // read from the start again, because their content had been replaced
	Passed   int `json:"passed_over"` // passed over: present, but not read

	Unreadable int `json:"unreadable,omitempty"` // files and directories that cannot be opened, and are left for a later run
}

// Plus returns the sum of f and o.
func (f Files) Plus(o Files) Files {
	return Files{f.New + o.New, f.Resumed + o.Resumed, f.Replaced + o.Replaced, f.Passed + o.Passed, f.Unreadable + o.Unreadable}
}

// Read returns the number of files that were read, completely or in part.
func (f Files) Read() int { return f.New + f.Resumed + f.Replaced }

// RejectedRequests counts the requests that an HTTP tap has rejected with one status.
type RejectedRequests struct {
	Role     string `json:"role"`
	Status   int    `json:"status"`
	Requests uint64 `json:"requests"`
	Text     string `json:"text" doc:"the status and the count in words"`
}
