package session

import (
	"maps"
	"slices"
	"strings"

	"weir/internal/run/datadir"
	"weir/internal/run/runmonitor"
	"weir/internal/run/supervisor"
	"weir/node/api"
	"weir/topology"
)

// RunStats holds the statistics that `weir run` and `weir up` report at the end of a run. The JSON names are stable, and null
// means that there was nothing to measure.
//
// The flag --kill-orchestrator kills the Raft leader during a run, to demonstrate failover. LeaderGapMS and FirstRedeliveryMS
// measure the recovery from that kill.
type RunStats struct {
	// RememberingRoles has the roles with the key remember.
	RememberingRoles []string `json:"-"`

	Pipeline    string    `json:"pipeline"`
	State       string    `json:"state"` // finished, failed, interrupted
	Reason      string    `json:"reason,omitempty"`
	RecordsIn   uint64    `json:"records_in"`
	RecordsOut  uint64    `json:"records_out"`
	LinesIn     uint64    `json:"lines_in"`
	LinesOut    uint64    `json:"lines_out"`
	Files       api.Files `json:"files,omitzero"` // summed over all taps, including the files that this run skipped
	Deliveries  uint64    `json:"deliveries"`     // records sent over all edges
	Redelivered uint64    `json:"redelivered"`
	Duplicates  uint64    `json:"duplicates"`        // duplicate records that were dropped
	Deduped     uint64    `json:"deduped,omitempty"` // lines that dedupe roles have dropped
	// Nondeterministic counts the records whose lines may have been stored twice, because a role produced different results
	// for the same input.
	Nondeterministic  uint64           `json:"nondeterministic,omitempty"`
	DeadLetters       int              `json:"dead_letters"`
	FailedLines       uint64           `json:"failed_lines,omitempty"` // lines in this run's dead letters
	SetAside          uint64           `json:"set_aside,omitempty"`    // count of malformed input items that the taps skipped
	LeaderChanges     int              `json:"leader_changes"`
	LeaderGapMS       *int64           `json:"leader_gap_ms"`       // from the kill to the next leader's first committed entry
	FirstRedeliveryMS *int64           `json:"first_redelivery_ms"` // from the kill to the first redelivered record's ack
	P99US             map[string]int64 `json:"p99_us"`              // per edge: 99th percentile of microseconds from send until handled
	HeldBytesMax      int64            `json:"held_bytes_max"`      // highest observed memory use for records on any one node
	Seconds           float64          `json:"seconds"`
	Nodes             int              `json:"nodes"`
	AtLeast           bool             `json:"at_least,omitempty"` // the last request for the status failed, so the counts are lower bounds

	RejectedRequests []api.RejectedRequests `json:"rejected_requests,omitempty"`

	// NextLeader is the node that was elected after --kill-orchestrator had killed the leader.
	NextLeader string `json:"next_leader,omitempty"`

	Replayed  *ReplayStats    `json:"replayed,omitempty"`   // only with --replay-dead
	Missing   []api.Missing   `json:"missing,omitempty"`    // keys, columns and fields that had no value in most lines, and may be misspelled
	Unhealthy []api.SickNode  `json:"sick_nodes,omitempty"` // unhealthy nodes
	Calls     []api.RoleCalls `json:"calls,omitempty"`      // call counts of the programs and endpoints that are slow or cached

	// NodeCalls counts the calls that each node has made to programs and endpoints. Only --on reports it.
	NodeCalls map[string]uint64 `json:"node_calls,omitempty"`
	// StoreDetours has a sentence for each node that could not exchange files with an object store itself.
	StoreDetours []string `json:"store_detours,omitempty"`

	// MissingOutputs lists the files and objects that the pipeline has made of its present input files, and that no longer exist.
	MissingOutputs []string `json:"missing_outputs,omitempty"`
	// StaleOutputs lists the files and objects that only an earlier version of their input has made.
	StaleOutputs []string `json:"stale_outputs,omitempty"`
	// ChangedCode lists the functions of which a process has loaded other code than the run began with.
	ChangedCode []datadir.ChangedCode `json:"changed_code,omitempty"`
}

// electionAfterKill returns the first election after the kill of the leader. ok is false if there has been none yet.
func electionAfterKill(elections []api.Election, kill supervisor.LeaderKill) (next api.Election, ok bool) {
	for _, e := range elections {
		if e.Term > kill.Term && !kill.At.IsZero() {
			return e, true
		}
	}
	return api.Election{}, false
}

// countLeaderChanges counts the elections that a different node won than the one before. A leader that was merely slow
// may be reelected, which does not count.
func countLeaderChanges(elections []api.Election) (changes int) {
	for i, e := range elections {
		if i > 0 && e.Leader != elections[i-1].Leader {
			changes++
		}
	}
	return changes
}

// StatsFromStatus computes the statistics of a run from its last status. It performs no I/O.
func StatsFromStatus(st api.Status, pipeline string, kill supervisor.LeaderKill) RunStats {
	stats := RunStats{
		Pipeline:      pipeline,
		P99US:         make(map[string]int64),
		LeaderChanges: countLeaderChanges(st.Elections),
	}
	p := runmonitor.PipelineOf(st, pipeline)
	stats.RecordsIn, stats.RecordsOut = p.RecordsIn, p.RecordsOut
	stats.LinesIn, stats.LinesOut = p.LinesIn, p.LinesOut
	stats.Duplicates, stats.Missing = p.Duplicates, p.Missing
	stats.Deduped = p.Deduped
	stats.FailedLines = p.FailedLines
	stats.Nondeterministic = p.Nondeterministic
	stats.Unhealthy = p.Unhealthy
	stats.Calls, stats.NodeCalls = p.Calls, p.NodeCalls
	stats.StoreDetours = p.StoreDetours
	stats.RejectedRequests = p.RejectedRequests
	for _, role := range slices.Sorted(maps.Keys(p.EditedModules)) {
		stats.ChangedCode = append(stats.ChangedCode, datadir.ChangedCode{Role: role, Files: p.EditedModules[role]})
	}
	for _, t := range p.Taps {
		stats.Files = stats.Files.Plus(t.Files)
		stats.SetAside += t.SetAside
	}
	for _, d := range p.Dead { // Dead has the dead letter count of each role.
		stats.DeadLetters += d.Letters
	}
	firstRedeliveryMS := int64(0)
	for _, e := range st.Edges {
		if e.Pipeline != pipeline {
			continue
		}
		stats.Deliveries += e.DeliveriesTotal
		stats.Redelivered += e.RedeliveredTotal
		stats.P99US[e.From+" -> "+e.To] = e.P99US
		if ms := e.FirstRedeliveredMS; ms > 0 && (firstRedeliveryMS == 0 || ms < firstRedeliveryMS) {
			firstRedeliveryMS = ms
		}
	}
	if next, ok := electionAfterKill(st.Elections, kill); ok {
		gapMS := max(next.CommittedMS-kill.At.UnixMilli(), 0)
		stats.NextLeader, stats.LeaderGapMS = next.Leader, &gapMS
	}
	if sinceKillMS := firstRedeliveryMS - kill.At.UnixMilli(); !kill.At.IsZero() && firstRedeliveryMS > 0 && sinceKillMS >= 0 {
		stats.FirstRedeliveryMS = &sinceKillMS
	}
	return stats
}

// allLinesFailed reports whether every line of a run became a dead letter. It performs no I/O.
//
// At least as many lines must have failed as were read. That alone proves nothing, because a role may turn one line into
// many, of which only some fail. The run must therefore also have written nothing. However, an aggregate writes a row even
// for empty input, so it is also enough that some role with dead letters has emitted nothing.
func allLinesFailed(st api.Status, pipeline string) bool {
	p := runmonitor.PipelineOf(st, pipeline)
	emittedNothing := func(d api.DeadLetters) bool {
		var edges, records uint64
		for _, e := range st.Edges {
			// Count the role's outgoing edges, except those that carry its stderr (PortErr). An edge's From is ROLE or ROLE.PORT.
			if role, port, _ := strings.Cut(e.From, "."); e.Pipeline == pipeline && role == d.Role && port != topology.PortErr {
				edges++
				records += e.RecordsTotal
			}
		}
		return edges > 0 && records == 0
	}
	return p.LinesIn > 0 && p.FailedLines >= p.LinesIn && (p.LinesOut == 0 || slices.ContainsFunc(p.Dead, emittedNothing))
}
