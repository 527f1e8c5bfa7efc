// Package api is the HTTP API of a node: the values that it carries, its server and its client.
//
// Other packages add their routes to a Table, which makes the OpenAPI document from their Go types. Serve answers on the Unix socket,
// where the user may do all, and on TCP, where a request passes three checks:
//
//	conns: is there room? ──> namedListener: are Host and Origin ours? ──> routeGuard: does the token allow the route?
//
// Beside the goroutines of net/http, each request with a token has one that checks the token again.
package api

import "context"

// Source is what the API shows; a node implements it.
type Source interface {
	// Status gathers the state of the whole cluster, asking every node that is alive; a node
	// that does not answer within a second is shown as last seen.
	Status(ctx context.Context) (Status, error)
}

// Status is the cluster as one node sees it. The field names are stable.
type Status struct {
	Cluster string   `json:"cluster"`
	Epoch   uint64   `json:"epoch"`
	Leader  string   `json:"leader"`
	Term    uint64   `json:"term"`
	Quorum  bool     `json:"quorum"`
	Voters  []string `json:"voters"`
	// VotersThere are the voters that answered with the vote that the log counts: not those that are
	// dead, silent, or started again without it.
	VotersThere []string   `json:"voters_there"`
	Elections   []Election `json:"elections"`
	Nodes       []Node     `json:"nodes"`
	Edges       []Edge     `json:"edges"`
	Roles       []Role     `json:"roles"`
	Pipelines   []Pipeline `json:"pipelines"`
	// Rules is the version of the log's rules. It rises when all nodes are upgraded, and older programs cannot join then.
	Rules int `json:"rules,omitempty"`
	// Risks are listed only for a cluster of several machines or zones.
	Risks []Risk `json:"risks,omitempty"`
	// SickDisks are sorted by node.
	SickDisks []SickDisk `json:"sick_disks,omitempty"`
}

// Election is a change of leader as the answering node applied it.
type Election struct {
	Term        uint64 `json:"term"`
	Leader      string `json:"leader"`
	CommittedMS int64  `json:"committed_ms"` // Unix milliseconds of the leader's first committed entry

	Reason string `json:"reason,omitempty"` // why the last leader handed over, if it worked badly
}

// Node is one node of the roster.
type Node struct {
	ID          string   `json:"id"`
	Addr        string   `json:"addr"`
	PID         int      `json:"pid"`
	Roles       []string `json:"roles"`
	Tags        []string `json:"tags,omitempty"`
	State       string   `json:"state"` // alive, draining, suspect, dead, left
	Voter       bool     `json:"voter"`
	VoteLost    bool     `json:"vote_lost,omitempty"` // it answers, but started again without its vote
	Leader      bool     `json:"leader"`
	CPUSeconds  float64  `json:"cpu_seconds"` // of the node's own process since it started, without its programs
	RSSBytes    int64    `json:"rss_bytes"`
	HeldBytes   int64    `json:"held_bytes"`   // pinned by sender windows
	MemoryBytes int64    `json:"memory_bytes"` // the bound of the former

	NotRunning map[string]string `json:"not_running,omitempty"` // why a role that it serves does not run there, by "pipeline/role"
	// StateHash is the same on all nodes that have the same state. A node that does not answer, or runs an older release, has none.
	StateHash string `json:"state_hash,omitempty"`
	Machine   string `json:"machine,omitempty"` // its host name and IP address, as far as they are known
	Zone      string `json:"zone,omitempty"`
}

// Role is a role on one node. All totals are since the role began there. The three times grow by one second a second and handler.
type Role struct {
	Pipeline       string  `json:"pipeline"`
	Role           string  `json:"role"`
	Kind           string  `json:"kind"` // tap, sink, each, line, frame, http, whole, merge
	Node           string  `json:"node"`
	Handlers       int     `json:"handlers"`        // what works at once; of a tap: the partitions that it reads
	BusySeconds    float64 `json:"busy_seconds"`    // a handler works
	BlockedSeconds float64 `json:"blocked_seconds"` // it waits for credit or memory, since the roles after it are slower
	IdleSeconds    float64 `json:"idle_seconds"`    // it has nothing to do
	RecordsTotal   uint64  `json:"records_total"`   // read by a tap, written by a sink, handled by any other
	// Halted says that a slow role begins no call, since its node or its run ends.
	Halted bool `json:"halted,omitempty"`
	// Ahead says that a sink may have stored results of records that a restart would read again.
	Ahead bool `json:"ahead,omitempty"`
	// CallWaitMS is how long a node that leaves would wait for a call of a slow role.
	CallWaitMS int64 `json:"call_wait_ms,omitempty"`
}

// Edge is one edge of a pipeline, summed over its links. Totals are counted by the sending
// side; those of a node that died are its last answer.
type Edge struct {
	Pipeline         string `json:"pipeline"`
	From             string `json:"from"` // role, or role.port
	To               string `json:"to"`
	Links            int    `json:"links"`
	InflightRecords  int64  `json:"inflight_records"` // sent and not acked
	CreditUsed       int64  `json:"credit_used"`      // sent and not taken
	CreditLimit      int64  `json:"credit_limit"`
	RecordsTotal     uint64 `json:"records_total"` // distinct records handed to the edge
	DeliveriesTotal  uint64 `json:"deliveries_total"`
	RedeliveredTotal uint64 `json:"redelivered_total"`
	Lossy            bool   `json:"lossy,omitempty"`
	DroppedTotal     uint64 `json:"dropped_total,omitempty"` // by a lossy edge: these are neither acked nor in flight
	// SuspectRecords may be why a node died: they go on one at a time. RetryRecords came back to be tried
	// again later.
	SuspectRecords int64 `json:"suspect_records,omitempty"`
	RetryRecords   int64 `json:"retry_records,omitempty"`
	// FirstRedeliveredMS is when the first redelivered record was acked, Unix milliseconds; 0: none.
	FirstRedeliveredMS int64 `json:"first_redelivered_ms,omitempty"`
	P99US              int64 `json:"p99_us"` // from written to handled, microseconds

	// These are only there where records have crossed a network.

	BatchBytesTotal  uint64  `json:"batch_bytes_total,omitempty"` // sent to other nodes, before compression
	WireBytesTotal   uint64  `json:"wire_bytes_total,omitempty"`  // the same after compression
	CompressionRatio float64 `json:"compression_ratio,omitempty"` // the first divided by the second

	// These are only there where the edge has a key.

	Key          string         `json:"key,omitempty"`                // as a pipeline file has it
	Slots        map[string]int `json:"slots,omitempty"`              // how many of the 256 slots each node owns
	WaitingSlots int            `json:"waiting_slots,omitempty"`      // whose records wait until their node has a link and the last one is done
	NoKeyLines   uint64         `json:"no_key_lines_total,omitempty"` // lines that have no key
}

// Pipeline is a pipeline's progress.
type Pipeline struct {
	Name       string   `json:"name"`
	Version    uint64   `json:"version"`
	Graph      string   `json:"graph"` // as a pipeline file has it
	Roles      []string `json:"roles"`
	State      string   `json:"state"`            // waiting, running, scheduled (between runs), paused, finished, failed
	Reason     string   `json:"reason,omitempty"` // why it waits or failed, or how it goes on
	ExitCode   int      `json:"exit_code,omitempty"`
	GoesOn     bool     `json:"goes_on,omitempty"` // it has failed, and an apply has it go on where it was; false: an apply starts it over
	Paused     []string `json:"paused,omitempty"`  // what resume lets go on: the pipeline, or pipeline/role
	Ending     []string `json:"ending,omitempty"`  // edges and roles that earlier versions had, until nothing is in flight there
	LinesIn    uint64   `json:"lines_in"`
	LinesOut   uint64   `json:"lines_out"`
	BytesIn    uint64   `json:"bytes_in"`
	BytesOut   uint64   `json:"bytes_out"` // of the records that sinks have written, before any compression
	RecordsIn  uint64   `json:"records_in"`
	RecordsOut uint64   `json:"records_out"`
	Duplicates uint64   `json:"duplicates"` // records that a sink had, and dropped
	// Nondeterministic counts the records whose lines may be stored twice. A sink or a role with state took them although it had a part
	// of another result of the same input.
	Nondeterministic uint64        `json:"nondeterministic,omitempty"`
	ErrLost          uint64        `json:"err_lost,omitempty"`      // lines that programs wrote to stderr and that port err has not
	FailedLines      uint64        `json:"failed_lines,omitempty"`  // lines that its roles have stored as dead letters since they began
	Deduped          uint64        `json:"deduped,omitempty"`       // lines that its dedupe roles have dropped since they began
	FailingRoles     []string      `json:"failing_roles,omitempty"` // steps and sinks in which every line has failed since they began
	Dead             []DeadLetters `json:"dead,omitempty"`
	Taps             []Tap         `json:"taps"`
	Missing          []Missing     `json:"missing,omitempty"`

	InSinceMS  int64 `json:"in_since_ms,omitempty" doc:"after a restart: since when the counts of its taps are complete"`
	OutSinceMS int64 `json:"out_since_ms,omitempty" doc:"after a restart: since when the counts of its sinks are complete"`

	Lag      []Lag     `json:"lag,omitempty" doc:"the sum over its taps, one for each unit; absent if no tap knows its lag"`
	RoleLags []RoleLag `json:"role_lags,omitempty" doc:"one for each tap that measures its lag"`
	Behind   bool      `json:"behind,omitempty" doc:"a tap is far behind its input, whatever the state is"`

	Watermarks []Watermark `json:"watermarks,omitempty" doc:"one for each window over endless input"`

	Calls []RoleCalls `json:"calls,omitempty" doc:"one for each program or endpoint that has remember or a rate, or is slow"`

	Shards []Shard  `json:"shards,omitempty" doc:"where the state of its roles is"`
	NoCopy []string `json:"no_copy,omitempty" doc:"a sentence for each role whose state lacks its second copy"`

	Sick []SickNode `json:"sick_nodes,omitempty" doc:"one for each role and node, also if it has recovered"`

	Schedule *Schedule `json:"schedule,omitempty" doc:"absent if it has none"`
}

// Missing is a key, a column or a field of an aggregate for which more than half of the lines had no value.
type Missing struct {
	What    string `json:"what"` // such as "the key json:id of a -> b"
	Lines   uint64 `json:"lines"`
	Missing uint64 `json:"missing"`        // of Lines; for a column, an estimate beyond the first 1000 lines
	Near    string `json:"near,omitempty"` // a similar name that one of these lines has
}

// DeadLetters is how many dead letters of a role the nodes keep that answer.
type DeadLetters struct {
	Role    string `json:"role"`
	Letters int    `json:"letters"`
}

// Tap is one partition of a tap, summed over the nodes that have read it.
type Tap struct {
	Role      string `json:"role"`
	Partition string `json:"partition"`
	Node      string `json:"node"`            // who reads it, "" = nobody yet
	Claim     uint64 `json:"claim,omitempty"` // the number of that node's claim; 0: the log knows nothing of it
	Read      uint64 `json:"read"`            // since the nodes started
	Acked     uint64 `json:"acked"`
	Done      bool   `json:"done"`
	Files     Files  `json:"files,omitzero"`

	Unreadable string `json:"unreadable,omitempty"` // one of the files that cannot be opened, and why

	Idle string `json:"idle,omitempty" doc:"what a tap that follows or watches files waits for, such as the newline of a line"`

	OpenBytes int64 `json:"open_bytes,omitempty" doc:"with until: end, the text that waits for the next run, since its line or event has not ended"`

	SetAside       uint64 `json:"set_aside,omitempty" doc:"bad items that an endless tap has skipped since the nodes started"`
	SetAsideReason string `json:"set_aside_reason,omitempty" doc:"one of these items, and what is wrong with it"`

	Lag      Lag    `json:"lag,omitzero" doc:"absent if it is not known"`
	LagError string `json:"lag_error,omitempty" doc:"why the lag cannot be measured now"`
}

// Files counts the files of a tap, since its nodes started.
type Files struct {
	New      int `json:"new"`         // read for the first time
	Resumed  int `json:"resumed"`     // read from where an earlier reading had ended
	Replaced int `json:"replaced"`    // read from their start, since their content was another one before
	Passed   int `json:"passed_over"` // there, and not read since then

	Unreadable int `json:"unreadable,omitempty"` // files and directories that cannot be opened, and are left for a later run
}

// Plus returns the sum of two counts.
func (f Files) Plus(o Files) Files {
	return Files{f.New + o.New, f.Resumed + o.Resumed, f.Replaced + o.Replaced, f.Passed + o.Passed, f.Unreadable + o.Unreadable}
}

// Read is how many files were read, in whole or in part.
func (f Files) Read() int { return f.New + f.Resumed + f.Replaced }
