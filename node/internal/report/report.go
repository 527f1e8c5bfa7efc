// Package report defines the report in which a node describes its current activity, and aggregates the reports of all
// nodes into the status of the cluster.
//
// Each node produces a Node. The reports of all nodes form a Survey, and Survey.Status computes what `weir status`
// displays. All code here is pure, except for History, which caches the last report of each node.
package report

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/base/fieldpath"
	"weir/internal/failure/reasoncode"
	"weir/internal/responsecache"
	"weir/node/api"
	"weir/node/internal/healthreport"
	"weir/stream/datapath"
	"weir/stream/mux"
	"weir/topology"
)

// Node is the report of one node: a snapshot of everything that is not in the replicated state, such as counters,
// resource usage and the reasons why roles are waiting. Nodes exchange reports as JSON, also between different
// releases.
type Node struct {
	ID     topology.NodeID `json:"id"`
	Boot   uint64          `json:"boot"` // incarnation, which counts the node's starts
	PID    int             `json:"pid"`
	CPU    float64         `json:"cpu"`    // CPU time used, in seconds
	RSS    int64           `json:"rss"`    // resident memory, in bytes
	Held   int64           `json:"held"`   // bytes pinned by records in flight
	Memory int64           `json:"memory"` // the limit on Held
	Roles  []Role          `json:"roles"`
	Server state.Server    `json:"server,omitempty"` // Raft server ID; empty if the node is not a voter

	Index              uint64        `json:"index"`              // Raft index of its replicated state
	Hash               string        `json:"hash,omitempty"`     // hash of its replicated state
	SinceLeaderContact time.Duration `json:"heard"`              // time since its last contact with a leader; negative if there was none
	Quorum             bool          `json:"quorum,omitempty"`   // the node was in contact with a leader within the last seconds
	Recovers           bool          `json:"recovers,omitempty"` // the node is running a recovery from the loss of the quorum
	ClockMS            int64         `json:"clock_ms,omitempty"` // its time, in Unix milliseconds

	LogWrite time.Duration `json:"log_write,omitempty"` // how long a voter takes to write a Raft entry to disk
	SickDisk api.SickDisk  `json:"sick_disk,omitzero"`  // set if its disk is unhealthy, so that roles may not store their state there

	// EndedDigest is the Digest of the last reports that the node has of ended incarnations.
	EndedDigest uint64 `json:"ended_digest,omitempty"`

	Epoch    uint64            `json:"epoch"`              // epoch of the replicated state that its roles and links reflect
	Draining bool              `json:"draining,omitempty"` // the node is finishing its work in order to leave
	Programs map[string]string `json:"programs,omitempty"` // role name in the node's config -> hash of its program
	Idle     map[string]string `json:"idle,omitempty"`     // "pipeline/role" -> why that assigned role does not run
	Dead     map[string]int    `json:"dead,omitempty"`     // "pipeline/role" -> number of dead letters stored here

	// IdleCodes classifies each entry of Idle. IdleRuns has the number of the scheduled run, if any, for which the role
	// failed to start.
	IdleCodes map[string]reasoncode.Code `json:"idle_codes,omitempty"`
	IdleRuns  map[string]uint64          `json:"idle_runs,omitempty"`
	// Outdated says, by "pipeline/role", why a shipped role keeps an earlier version than the pipeline has.
	Outdated map[string]string `json:"outdated,omitempty"`

	Paths   map[topology.NodeID]Path `json:"paths,omitempty"`    // network stats for each peer that it has links to
	NoRelay bool                     `json:"no_relay,omitempty"` // the node forwards no packets for other nodes
}

// IdleCode classifies the reason why "pipeline/role" does not run on the node. It returns "" if there is none.
func (n Node) IdleCode(name string) reasoncode.Code { return n.IdleCodes[name] }

// failedToStart reports whether the node could not start "pipeline/role" for the given scheduled run.
func (n Node) failedToStart(name string, run uint64) bool {
	return run != 0 && n.IdleRuns[name] == run
}

// Path holds the stats of the network path between two nodes, such as round-trip time and packet loss.
type Path = mux.Path

// Role is the report of one role on one node. Its JSON keys are shared with earlier releases, so some of them differ
// from the field names.
type Role struct {
	// Halted means that a slow role starts no new calls, because its node or its run is stopping.
	Halted bool `json:"halted,omitempty"`
	// FinishesCalls means that the role is running, and finishes its calls before a failure of the pipeline stops it.
	FinishesCalls bool `json:"finishes_calls,omitempty"`
	// Ahead means that a sink may have stored the results of records beyond the checkpoint. A restart would read those
	// records again.
	Ahead bool `json:"ahead,omitempty"`
	// CallWait is how long the node, if it were told to stop, would wait for a slow role's calls in progress.
	CallWait time.Duration `json:"call_wait,omitempty"`

	Pipeline    string    `json:"pipeline"`
	Role        string    `json:"role"`
	Edges       []Edge    `json:"edges,omitempty"`
	Taps        []api.Tap `json:"taps,omitempty"`
	Tap         bool      `json:"tap,omitempty"`
	Done        bool      `json:"done,omitempty"`  // tap: all of its input is read and acked
	Over        bool      `json:"over,omitempty"`  // tap: it will read nothing more on this node, even if input remains, and all that it read is acked
	Begun       bool      `json:"begun,omitempty"` // sink: it has opened its output for the current run
	Records     uint64    `json:"records,omitempty"`
	Lines       uint64    `json:"lines,omitempty"`
	Bytes       uint64    `json:"bytes,omitempty"`    // bytes read or received
	Written     uint64    `json:"written,omitempty"`  // sink: bytes written
	Buffered    uint64    `json:"buffered,omitempty"` // sink: records held until the file or object that contains them is complete
	Dups        uint64    `json:"dups,omitempty"`     // sink: duplicate records dropped
	Deduped     uint64    `json:"deduped,omitempty"`  // lines dropped by a dedupe step
	Others      uint64    `json:"others,omitempty"`   // sink: redelivered records that were written again, because their content had changed
	Waits       string    `json:"waits,omitempty"`    // why the role is retrying something
	Idle        string    `json:"idle,omitempty"`     // why its tap has no input
	DeadWaits   string    `json:"buries,omitempty"`   // why its dead letters have not been stored yet
	Stuck       int       `json:"stuck,omitempty"`    // handlers past their deadline; only set if no other handler is free
	Links       []string  `json:"links,omitempty"`    // a message for each of its links that carries no records
	RateLimited bool      `json:"rests,omitempty"`    // records are waiting because of its rate limit
	// A whole-input role collects all its input before its program runs. Gathered is the number of bytes collected so far,
	// and Gathers says in words when the program will run.
	Gathered int64  `json:"gathered,omitempty"`
	Gathers  string `json:"gathers,omitempty"` // whole-input role: when its program will run

	LossyLinks []string `json:"lossy_links,omitempty"` // like Links, but for its lossy edges
	ErrLost    uint64   `json:"err_lost,omitempty"`    // lines of its program's stderr that could not be emitted on the port "err"

	Hung time.Duration `json:"hung,omitempty"` // sink: duration of the current write, once that reaches 1 s

	// Loading is how long a process of the role's function has been loading, if one is.
	Loading time.Duration `json:"loading,omitempty"`
	// EditedModules lists the modules of which the function's processes have loaded different versions.
	EditedModules []string `json:"edited_modules,omitempty"`
	// IsFunction is set if the role calls a function for JSON documents, and HasBody if the role has the key body.
	IsFunction bool `json:"is_function,omitempty"`
	HasBody    bool `json:"has_body,omitempty"`

	// Code is the version of the code of a role that runs a program.
	Code string `json:"code,omitempty"`

	// RejectedRequests counts the requests that an HTTP tap has rejected, by status.
	RejectedRequests map[int]uint64 `json:"rejected_requests,omitempty"`
	// EmptyGets counts the GET requests that an HTTP tap has taken for health checks.
	EmptyGets uint64 `json:"empty_gets,omitempty"`

	// LongestFile is the file on which one of its programs has been working longest, and LongestFileTime for how long.
	LongestFile     string        `json:"longest_file,omitempty"`
	LongestFileTime time.Duration `json:"longest_file_time,omitempty"`
	// StoreDetours has the part of api.Pipeline.StoreDetours that the role knows.
	StoreDetours []string `json:"store_detours,omitempty"`

	// FinishedLines counts the lines that a tap has read, or that any other role has finished of its input. LinesPerSecond is
	// its recent growth.
	FinishedLines  uint64  `json:"finished_lines,omitempty"`
	LinesPerSecond float64 `json:"lines_per_s,omitempty"`
	// BufferedLines counts the lines that a sink holds in an incomplete file or object. Lines does not include them.
	BufferedLines uint64 `json:"buffered_lines,omitempty"`

	Blocks Blocks `json:"blocks,omitzero"` // tap: how much it has read, for estimating how far the unacked blocks have got

	Watermark *api.Watermark `json:"watermark,omitempty"` // for a role with windows; the fields Watermark.Role and Watermark.Text are left empty

	Fields []fieldpath.Count `json:"fields,omitempty"` // for each JSON field that the role reads: how many lines lacked it

	Interpreted []string `json:"interpreted,omitempty"` // parts of its jq filters that are interpreted instead of compiled

	Times       datapath.Times `json:"times"`                  // how long its handlers were busy, blocked and idle
	Handled     uint64         `json:"handled,omitempty"`      // records passed to a handler; taps and sinks count theirs in Records
	Unfinished  int            `json:"unfinished,omitempty"`   // records that are in handlers now
	Dead        uint64         `json:"dead,omitempty"`         // dead letters created
	FailedLines uint64         `json:"failed_lines,omitempty"` // lines in those dead letters that have been stored
	NoSuccess   bool           `json:"no_success,omitempty"`   // it is known that no line has succeeded; false if one has, or if that is unknown
	LacksMemory bool           `json:"lacks_memory,omitempty"` // the last time that it blocked, it was waiting for memory

	NewDeadLines  uint64 `json:"new_dead_lines,omitempty"`  // lines that count towards --max-dead
	DeadPortLines uint64 `json:"dead_port_lines,omitempty"` // lines that went to the port "dead"

	Calls     responsecache.Calls `json:"calls,omitzero"`      // calls to its program or endpoint
	Remembers bool                `json:"remembers,omitempty"` // the role caches responses, and makes no call whose response cannot be stored

	Round uint64 `json:"round,omitempty"` // for a pipeline with a cron schedule: identifies the scheduled run that this report belongs to

	StartedMS int64 `json:"started_ms,omitempty"` // when the role started, and with it its counters, in Unix milliseconds
	Resumed   bool  `json:"resumed,omitempty"`    // the pipeline had already acked input when the role started

	// Created is state.Pipeline.Created. History sets it, so that a later pipeline of the same name does not inherit the report.
	Created uint64 `json:"created,omitempty"`

	Past bool `json:"past,omitempty"` // the report only sums the counters of the node's earlier incarnations; other fields are invalid
}

// Taken returns the number of records that a tap has read, or that any other role has handled.
func (r Role) Taken() uint64 {
	if r.Tap {
		// A whole-input role handles its input, and also acts as a tap that reads its program's output. Count both.
		return r.Handled + r.Records
	}
	return r.Handled
}

// IsFailing reports whether the role's calls fail: it is waiting to try again, or no line has had another outcome than a
// dead letter.
func (r Role) IsFailing() bool { return r.Waits != "" || r.NoSuccess && r.FailedLines > 0 }

// Edge is the report of an edge from one sending node.
type Edge struct {
	api.Edge
	Acked         uint64          `json:"acked"` // records acked
	Nacked        uint64          `json:"nacked,omitempty"`
	Latency       map[int]uint64  `json:"latency,omitempty"`    // bucket of the stream package's latency histogram -> records
	Keys          fieldpath.Count `json:"keys,omitzero"`        // keyed edge: how many lines lacked the key
	MemoryLimited MemoryLimited   `json:"cramped,omitzero"`     // a link of this edge whose throughput is limited by memory, if any
	Unhealthy     []api.SickNode  `json:"sick_nodes,omitempty"` // unhealthy nodes of the receiving role

	Blocked time.Duration `json:"blocked,omitempty"` // total time during which at least one emitter waited for the edge
}

// MemoryLimited describes a link with a high latency that could carry more if one of its nodes had more memory for records
// in flight. The zero value means that there is no such link.
type MemoryLimited struct {
	Peer      topology.NodeID `json:"peer"`
	RoundTrip time.Duration   `json:"round_trip"`        // from the sender to the sinks and back
	AtPeer    bool            `json:"at_peer,omitempty"` // the receiver is low on memory, and not the sender
	// ShortBatches means instead that the batches of a role downstream do not fit into the sender's machine.
	ShortBatches bool `json:"short_batches,omitempty"`
}

// NewEdge builds the report of an edge from the stats of its outlet.
func NewEdge(pipeline string, st datapath.EdgeStats) Edge {
	e := Edge{Acked: st.Acked, Nacked: st.Nacked, Latency: make(map[int]uint64), Edge: api.Edge{
		Pipeline: pipeline, From: st.Edge.Source(), To: st.Edge.To, Links: st.Links,
		InflightRecords: int64(st.Inflight), CreditUsed: int64(st.CreditUsed), CreditLimit: int64(st.CreditLimit),
		RecordsTotal: st.Records, DeliveriesTotal: st.Deliveries, RedeliveredTotal: st.Redelivered, Lossy: st.Lossy, DroppedTotal: st.Dropped,
		SuspectRecords: int64(st.Suspects), RetryRecords: int64(st.Retries),
		NoKeyLines: st.NoKey, WaitingSlots: st.WaitingSlots, BatchBytesTotal: st.BatchBytes, WireBytesTotal: st.WireBytes,
	}}
	e.Blocked = st.Blocked
	if st.MemoryLimited != nil {
		e.MemoryLimited = MemoryLimited(*st.MemoryLimited)
	}
	for _, f := range st.Unhealthy {
		e.Unhealthy = append(e.Unhealthy, healthreport.FromFinding(st.Edge.To, f))
	}
	// Near is a field name that did occur and resembles the missing key, which suggests a typo.
	e.Keys = fieldpath.Count{Lines: st.KeyLines, Missing: st.NoKey, Near: st.NearKey}
	if !st.FirstRedelivered.IsZero() {
		e.FirstRedeliveredMS = st.FirstRedelivered.UnixMilli()
	}
	for i, n := range st.Latency {
		if n > 0 {
			e.Latency[i] = n
		}
	}
	return e
}

// merge adds another report of the same edge to e. If that report's node is no longer in the roster, only its totals
// count, and not its gauges.
func (e *Edge) merge(o Edge, inRoster bool) {
	if inRoster {
		e.Links += o.Links
		e.InflightRecords += o.InflightRecords
		e.CreditUsed += o.CreditUsed
		e.CreditLimit += o.CreditLimit
		e.SuspectRecords += o.SuspectRecords
		e.RetryRecords += o.RetryRecords
		// WaitingSlots counts the slots of a keyed edge whose records must wait for the slot's owner. All senders route to the
		// same slots, so a sum would count a slot several times.
		e.WaitingSlots = max(e.WaitingSlots, o.WaitingSlots)
		e.MemoryLimited = cmp.Or(e.MemoryLimited, o.MemoryLimited)
	}
	e.Unhealthy = healthreport.Merge(e.Unhealthy, o.Unhealthy)
	e.Acked += o.Acked
	e.Nacked += o.Nacked
	e.NoKeyLines += o.NoKeyLines
	e.Keys.Add(o.Keys)
	e.RecordsTotal += o.RecordsTotal
	e.DeliveriesTotal += o.DeliveriesTotal
	e.RedeliveredTotal += o.RedeliveredTotal
	e.BatchBytesTotal += o.BatchBytesTotal
	e.WireBytesTotal += o.WireBytesTotal
	e.Lossy = e.Lossy || o.Lossy
	e.DroppedTotal += o.DroppedTotal
	if first := o.FirstRedeliveredMS; first > 0 && (e.FirstRedeliveredMS == 0 || first < e.FirstRedeliveredMS) {
		e.FirstRedeliveredMS = first
	}
	for i, n := range o.Latency {
		e.Latency[i] += n
	}
}

// Plus returns the sum of the counters in two reports of the same role, and the earlier start. All other fields are those of r.
func (r Role) Plus(o Role) Role {
	r.StartedMS = earlier(r.StartedMS, o.StartedMS)
	r.Records += o.Records
	r.Lines += o.Lines
	r.FinishedLines += o.FinishedLines
	r.Bytes += o.Bytes
	r.Written += o.Written
	r.Dups += o.Dups
	r.Deduped += o.Deduped
	r.Others += o.Others
	r.ErrLost += o.ErrLost
	r.Handled += o.Handled
	r.Dead += o.Dead
	r.Calls = r.Calls.Plus(o.Calls)
	r.FailedLines += o.FailedLines
	r.NewDeadLines += o.NewDeadLines
	r.DeadPortLines += o.DeadPortLines
	r.NoSuccess = r.NoSuccess && o.NoSuccess
	r.Fields = fieldpath.SumCounts(r.Fields, o.Fields)
	r.Times = r.Times.Plus(o.Times)
	r.Edges = slices.Clone(r.Edges)
	for _, e := range o.Edges {
		i := slices.IndexFunc(r.Edges, func(x Edge) bool { return x.From == e.From && x.To == e.To })
		if i < 0 {
			r.Edges = append(r.Edges, e)
			continue
		}
		sum := r.Edges[i]
		if sum.Latency = maps.Clone(sum.Latency); sum.Latency == nil {
			sum.Latency = make(map[int]uint64)
		}
		sum.merge(e, true) // true: add the gauges too
		r.Edges[i] = sum
	}
	return r
}

// waitReasons describes what the role on node id is waiting for. Problems with links only count if the node is in the
// roster.
func (r *Role) waitReasons(id topology.NodeID, inRoster bool) (reasons []string) {
	if r.Stuck > 0 {
		reasons = append(reasons, fmt.Sprintf("role %s on %s: %d handlers hang, past their deadline", r.Role, id, r.Stuck))
	}
	if inRoster {
		reasons = append(reasons, prefixWithNode(id, r.Links)...)
	}
	if r.DeadWaits != "" {
		reasons = append(reasons, fmt.Sprintf("role %s on %s: %s", r.Role, id, r.DeadWaits))
	}
	if r.Waits != "" {
		reasons = append(reasons, fmt.Sprintf("role %s on %s tries again: %s", r.Role, id, r.Waits))
	}
	return reasons
}

// prefixWithNode prefixes each message with the node that reported it.
func prefixWithNode(id topology.NodeID, msgs []string) (out []string) {
	for _, msg := range msgs {
		out = append(out, fmt.Sprintf("on %s, %s", id, msg))
	}
	return out
}
