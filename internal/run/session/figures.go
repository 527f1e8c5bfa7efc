package session

import (
	"slices"
	"strings"

	"weir/internal/run/supervisor"
	"weir/internal/runmonitor"
	"weir/node/api"
	"weir/topology"
)

// RunStats is what a run tells at its end. The JSON names are stable; null means that there was
// nothing to measure.
type RunStats struct {
	Pipeline          string           `json:"pipeline"`
	State             string           `json:"state"` // finished, failed, interrupted
	Reason            string           `json:"reason,omitempty"`
	RecordsIn         uint64           `json:"records_in"`
	RecordsOut        uint64           `json:"records_out"`
	LinesIn           uint64           `json:"lines_in"`
	LinesOut          uint64           `json:"lines_out"`
	Files             api.Files        `json:"files,omitzero"` // of all taps; passed over: not read by this run
	Deliveries        uint64           `json:"deliveries"`
	Redelivered       uint64           `json:"redelivered"`
	Duplicates        uint64           `json:"duplicates"`                 // dropped
	Deduped           uint64           `json:"deduped,omitempty"`          // lines that dedupe roles have dropped
	Nondeterministic  uint64           `json:"nondeterministic,omitempty"` // as in api.Pipeline
	DeadLetters       int              `json:"dead_letters"`
	FailedLines       uint64           `json:"failed_lines,omitempty"` // in the dead letters of this run
	SetAside          uint64           `json:"set_aside,omitempty"`
	LeaderChanges     int              `json:"leader_changes"`
	LeaderGapMS       *int64           `json:"leader_gap_ms"`       // from the kill to the next leader's first committed entry
	FirstRedeliveryMS *int64           `json:"first_redelivery_ms"` // from the kill to the first redelivered record's ack
	P99US             map[string]int64 `json:"p99_us"`              // per edge, from written to handled
	HeldBytesMax      int64            `json:"held_bytes_max"`      // the most one node was seen to hold
	Seconds           float64          `json:"seconds"`
	Nodes             int              `json:"nodes"`
	AtLeast           bool             `json:"at_least,omitempty"` // the nodes could not be asked at the end: counts are of a moment before

	Replayed *ReplayStats    `json:"replayed,omitempty"` // only with --replay-dead
	Missing  []api.Missing   `json:"missing,omitempty"`
	Sick     []api.SickNode  `json:"sick_nodes,omitempty"`
	Calls    []api.RoleCalls `json:"calls,omitempty"`
}

// leaderGap is how long after k the next leader committed its first entry; false: not yet.
func leaderGap(elections []api.Election, k supervisor.LeaderKill) (ms int64, ok bool) {
	for _, e := range elections {
		if e.Term > k.Term && !k.At.IsZero() {
			return max(e.CommittedMS-k.At.UnixMilli(), 0), true
		}
	}
	return 0, false
}

// leaderChanges counts how often another node led than before: one that runs late may be elected again.
func leaderChanges(elections []api.Election) (changes int) {
	for i, e := range elections {
		if i > 0 && e.Leader != elections[i-1].Leader {
			changes++
		}
	}
	return changes
}

// StatsFromStatus reads a run's figures off the last status seen. It is pure.
func StatsFromStatus(st api.Status, pipeline string, k supervisor.LeaderKill) RunStats {
	f := RunStats{
		Pipeline:      pipeline,
		P99US:         make(map[string]int64),
		LeaderChanges: leaderChanges(st.Elections),
	}
	p := runmonitor.PipelineOf(st, pipeline)
	f.RecordsIn, f.RecordsOut = p.RecordsIn, p.RecordsOut
	f.LinesIn, f.LinesOut = p.LinesIn, p.LinesOut
	f.Duplicates, f.Missing = p.Duplicates, p.Missing
	f.Deduped = p.Deduped
	f.FailedLines = p.FailedLines
	f.Nondeterministic = p.Nondeterministic
	f.Sick = p.Sick
	f.Calls = p.Calls
	for _, t := range p.Taps {
		f.Files = f.Files.Plus(t.Files)
		f.SetAside += t.SetAside
	}
	for _, d := range p.Dead {
		f.DeadLetters += d.Letters
	}
	first := int64(0)
	for _, e := range st.Edges {
		if e.Pipeline != pipeline {
			continue
		}
		f.Deliveries += e.DeliveriesTotal
		f.Redelivered += e.RedeliveredTotal
		f.P99US[e.From+" -> "+e.To] = e.P99US
		if ms := e.FirstRedeliveredMS; ms > 0 && (first == 0 || ms < first) {
			first = ms
		}
	}
	if ms, ok := leaderGap(st.Elections, k); ok {
		f.LeaderGapMS = &ms
	}
	if after := first - k.At.UnixMilli(); !k.At.IsZero() && first > 0 && after >= 0 {
		f.FirstRedeliveryMS = &after
	}
	return f
}

// allFailed reports whether every line of a run has become a dead letter. The counts alone do not tell, since a role may make many lines
// of one. Nor does the output, since an aggregate makes a row of nothing. It is pure.
func allFailed(st api.Status, pipeline string) bool {
	p := runmonitor.PipelineOf(st, pipeline)
	passedNothing := func(d api.DeadLetters) bool {
		var edges, records uint64
		for _, e := range st.Edges {
			if role, port, _ := strings.Cut(e.From, "."); e.Pipeline == pipeline && role == d.Role && port != topology.PortErr {
				edges++
				records += e.RecordsTotal
			}
		}
		return edges > 0 && records == 0
	}
	return p.LinesIn > 0 && p.FailedLines >= p.LinesIn && (p.LinesOut == 0 || slices.ContainsFunc(p.Dead, passedNothing))
}
