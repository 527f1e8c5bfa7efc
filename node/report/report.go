// Package report, which programs that use weir do not need, has the reports of nodes, and adds them up to the status of the cluster.
//
// Each node reports a Node. The reports of all nodes are a Survey, and its Status is what weir status shows. All of it is pure,
// except History, which keeps the last report of each node.
package report

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"weir/consensus"
	"weir/internal/base/fieldpath"
	"weir/internal/responsecache"
	"weir/node/api"
	"weir/node/internal/healthreport"
	"weir/stream"
	"weir/stream/mux"
	"weir/topology"
)

// Node is the report of one node.
type Node struct {
	ID     topology.NodeID  `json:"id"`
	Boot   uint64           `json:"boot"`
	PID    int              `json:"pid"`
	CPU    float64          `json:"cpu"` // seconds of CPU time
	RSS    int64            `json:"rss"`
	Held   int64            `json:"held"`
	Memory int64            `json:"memory"`
	Roles  []Role           `json:"roles"`
	Server consensus.Server `json:"server,omitempty"` // its vote in the log; empty: it does not vote

	Index    uint64        `json:"index"`              // of its State
	Hash     string        `json:"hash,omitempty"`     // of its State
	Heard    time.Duration `json:"heard"`              // time since it last heard of a leader; negative: never
	Quorum   bool          `json:"quorum,omitempty"`   // it heard of a leader a moment ago
	Recovers bool          `json:"recovers,omitempty"` // it is replacing a log whose voters are lost

	LogWrite time.Duration `json:"log_write,omitempty"` // how long a voter's disk takes for an entry
	SickDisk api.SickDisk  `json:"sick_disk,omitzero"`  // zero: its disk takes state

	Epoch    uint64            `json:"epoch"`              // of the State that its roles and links agree with
	Draining bool              `json:"draining,omitempty"` // it finishes its work and leaves
	Programs map[string]string `json:"programs,omitempty"` // a hash of each role's program, by the role's name in the node's config
	Idle     map[string]string `json:"idle,omitempty"`     // why a role that it serves does not run, by "pipeline/role"
	Dead     map[string]int    `json:"dead,omitempty"`     // how many dead letters it keeps, by "pipeline/role"

	Paths map[topology.NodeID]Path `json:"paths,omitempty"` // to the nodes with which it has links
}

// Path is what the network between two nodes does.
type Path = mux.Path

// Role is the report of a role on one node.
type Role struct {
	// These are as in api.Role.
	Halted   bool          `json:"halted,omitempty"`
	Ahead    bool          `json:"ahead,omitempty"`
	CallWait time.Duration `json:"call_wait,omitempty"`

	Pipeline    string    `json:"pipeline"`
	Role        string    `json:"role"`
	Edges       []Edge    `json:"edges,omitempty"`
	Taps        []api.Tap `json:"taps,omitempty"`
	Tap         bool      `json:"tap,omitempty"`
	Done        bool      `json:"done,omitempty"`  // a tap: its input is read to the end and acked
	Over        bool      `json:"over,omitempty"`  // a tap: it reads nothing more here, and all is acked
	Begun       bool      `json:"begun,omitempty"` // a sink: its output is open for this run
	Records     uint64    `json:"records,omitempty"`
	Lines       uint64    `json:"lines,omitempty"`
	Bytes       uint64    `json:"bytes,omitempty"`    // that it has read or got
	Written     uint64    `json:"written,omitempty"`  // bytes that a sink has written
	Buffered    uint64    `json:"buffered,omitempty"` // records that a sink keeps until their object is closed
	Dups        uint64    `json:"dups,omitempty"`     // duplicates that a sink dropped
	Deduped     uint64    `json:"deduped,omitempty"`  // lines that a dedupe dropped
	Others      uint64    `json:"others,omitempty"`   // records that came again with another content, and were written
	Waits       string    `json:"waits,omitempty"`    // why the role is trying something again
	Idle        string    `json:"idle,omitempty"`     // why its tap has no input
	DeadWaits   string    `json:"buries,omitempty"`   // why its dead letters are not stored yet
	Stuck       int       `json:"stuck,omitempty"`    // handlers past their deadline, if no other is free
	Links       []string  `json:"links,omitempty"`    // which of its links carry nothing, and why
	RateLimited bool      `json:"rests,omitempty"`    // records wait because of its rate limit
	Gathered    int64     `json:"gathered,omitempty"` // bytes of input that wait for the program of a whole role
	Gathers     string    `json:"gathers,omitempty"`  // when that program runs

	LossyLinks []string `json:"lossy_links,omitempty"` // as Links, for its lossy edges
	ErrLost    uint64   `json:"err_lost,omitempty"`    // lines of stderr that port err lost

	Hung time.Duration `json:"hung,omitempty"` // how long the present write of a sink has lasted, from 1 s on

	Blocks Blocks `json:"blocks,omitzero"` // of a tap

	Watermark *api.Watermark `json:"watermark,omitempty"` // without Role and Text

	Fields []fieldpath.Count `json:"fields,omitempty"` // of its columns, or of its aggregate

	Interpreted []string `json:"interpreted,omitempty"` // parts of its jq filters that are not compiled

	Times       stream.Times `json:"times"`
	Handled     uint64       `json:"handled,omitempty"`      // records that a handler had; those of taps and sinks are Records
	Dead        uint64       `json:"dead,omitempty"`         // letters that it has made
	FailedLines uint64       `json:"failed_lines,omitempty"` // in those of them that were stored
	NoSuccess   bool         `json:"no_success,omitempty"`   // it knows that no line has succeeded
	LacksMemory bool         `json:"lacks_memory,omitempty"` // its last wait was for memory

	Calls     responsecache.Calls `json:"calls,omitzero"`      // of a program or an endpoint
	Remembers bool                `json:"remembers,omitempty"` // it makes no call whose answer cannot be stored

	Round uint64 `json:"round,omitempty"` // of its pipeline, when it started

	StartedMS int64 `json:"started_ms,omitempty"` // when its counts began
	Resumed   bool  `json:"resumed,omitempty"`    // the pipeline had already acked input then

	Past bool `json:"-"` // from earlier starts of the node: only the counts are valid
}

// Taken is how many records a tap has read, or another role has handled.
func (r Role) Taken() uint64 {
	if r.Tap {
		return r.Handled + r.Records // a whole role does both
	}
	return r.Handled
}

// Edge is the report of an edge on one node.
type Edge struct {
	api.Edge
	Acked   uint64          `json:"acked"` // records
	Nacked  uint64          `json:"nacked,omitempty"`
	Latency map[int]uint64  `json:"latency,omitempty"` // records by bucket of stream's histogram
	Keys    fieldpath.Count `json:"keys,omitzero"`     // of the lines of a keyed edge
	Cramped Cramped         `json:"cramped,omitzero"`
	Sick    []api.SickNode  `json:"sick_nodes,omitempty"` // of the role downstream

	Blocked time.Duration `json:"blocked,omitempty"` // how long at least one emitter has waited for the edge
}

// Cramped is a far link that could carry more if a node had more memory. The zero value means that there is none.
type Cramped struct {
	Peer      topology.NodeID `json:"peer"`
	RoundTrip time.Duration   `json:"round_trip"`        // from the sender to the sinks
	AtPeer    bool            `json:"at_peer,omitempty"` // The receiver lacks the memory, not the sender.
}

// NewEdge makes the report of an edge from its outlet's counts.
func NewEdge(pipeline string, st stream.EdgeStats) Edge {
	e := Edge{Acked: st.Acked, Nacked: st.Nacked, Latency: make(map[int]uint64), Edge: api.Edge{
		Pipeline: pipeline, From: st.Edge.Source(), To: st.Edge.To, Links: st.Links,
		InflightRecords: int64(st.Inflight), CreditUsed: int64(st.CreditUsed), CreditLimit: int64(st.CreditLimit),
		RecordsTotal: st.Records, DeliveriesTotal: st.Deliveries, RedeliveredTotal: st.Redelivered, Lossy: st.Lossy, DroppedTotal: st.Dropped,
		SuspectRecords: int64(st.Suspects), RetryRecords: int64(st.Retries),
		NoKeyLines: st.NoKey, WaitingSlots: st.WaitingSlots, BatchBytesTotal: st.BatchBytes, WireBytesTotal: st.WireBytes,
	}}
	e.Blocked = st.Blocked
	if st.Cramped != nil {
		e.Cramped = Cramped(*st.Cramped)
	}
	for _, f := range st.Sick {
		e.Sick = append(e.Sick, healthreport.FromFinding(st.Edge.To, f))
	}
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

// add adds another report of the same edge. If its node is gone, only the totals count.
func (e *Edge) add(o Edge, present bool) {
	if present {
		e.Links += o.Links
		e.InflightRecords += o.InflightRecords
		e.CreditUsed += o.CreditUsed
		e.CreditLimit += o.CreditLimit
		e.SuspectRecords += o.SuspectRecords
		e.RetryRecords += o.RetryRecords
		e.WaitingSlots = max(e.WaitingSlots, o.WaitingSlots) // each sender has the same slots
		e.Cramped = cmp.Or(e.Cramped, o.Cramped)
	}
	e.Sick = healthreport.Merge(e.Sick, o.Sick)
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

// Plus returns the sum of two reports of the same role.
func (r Role) Plus(o Role) Role {
	r.Records += o.Records
	r.Lines += o.Lines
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
		sum.add(e, true)
		r.Edges[i] = sum
	}
	return r
}

// waiting lists what the role on node id waits for. admitted: the node is in the roster.
func (r *Role) waiting(id topology.NodeID, admitted bool) (why []string) {
	if r.Stuck > 0 {
		why = append(why, fmt.Sprintf("role %s on %s: %d handlers hang, past their deadline", r.Role, id, r.Stuck))
	}
	if admitted {
		why = append(why, onNode(id, r.Links)...)
	}
	if r.DeadWaits != "" {
		why = append(why, fmt.Sprintf("role %s on %s: %s", r.Role, id, r.DeadWaits))
	}
	if r.Waits != "" {
		why = append(why, fmt.Sprintf("role %s on %s tries again: %s", r.Role, id, r.Waits))
	}
	return why
}

// onNode adds the node to what it says of its links.
func onNode(id topology.NodeID, links []string) (why []string) {
	for _, link := range links {
		why = append(why, fmt.Sprintf("on %s, %s", id, link))
	}
	return why
}
