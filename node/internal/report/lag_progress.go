package report

import (
	"time"

	"weir/node/api"
	"weir/topology"
)

// Blocks holds the progress counters of a tap that reads bounded input as blocks of many lines, or as entire files. The
// tap's lag, the input that is not acked yet, is measured in a unit such as bytes. These counters relate that unit to
// lines, so that progress can be estimated within a block. An amount is a quantity in the unit of the lag.
type Blocks struct {
	InFlight int64  `json:"in_flight"` // amount that is read but not acked
	Read     int64  `json:"read"`      // amount that is read
	Lines    uint64 `json:"lines"`     // number of lines in Read
}

// Plus returns the sum of the counts of two partitions.
func (b Blocks) Plus(o Blocks) Blocks {
	return Blocks{b.InFlight + o.InFlight, b.Read + o.Read, b.Lines + o.Lines}
}

// refineProgress improves the progress and the remaining time in the status of a pipeline that has one tap with bounded
// input. The Survey holds the status reports of all nodes.
//
// The lag only shrinks when an entire block is acked. With a slow role downstream, that can take an hour, and one
// unfinished line keeps its whole block from being acked. refineProgress therefore counts the lines that have reached the
// sinks as done. The estimate is exact if every line produces one result, and is otherwise off by at most the records in
// flight.
func (survey Survey) refineProgress(status *api.Pipeline, p topology.Pipeline) {
	// RoleLags has the lag of each tap, and Lag their sum for each unit. Total, the size of the input, is 0 for unbounded
	// input. Old marks a stale measurement.
	if len(status.RoleLags) != 1 || len(status.Lag) != 1 || status.Lag[0].Total == 0 || status.Lag[0].Old {
		return
	}
	var blocks Blocks
	var elapsed time.Duration
	for _, r := range survey.roleReports(p.Name) {
		blocks = blocks.Plus(r.Blocks)
		// Find how long the pipeline has been running. Times says how long a role's handlers have been busy, blocked or idle,
		// summed over all of them. A tap stops counting once it has read everything, which can be long before the end, so
		// consider the sinks too.
		role, _ := p.Role(r.Role)
		if r.Blocks.Lines > 0 || role.Kind == topology.KindSink {
			elapsed = max(elapsed, (r.Times.Busy+r.Times.Blocked+r.Times.Idle)/time.Duration(max(r.Times.Handlers, 1)))
		}
	}
	var sinks uint64
	for _, r := range p.Roles {
		if r.Kind == topology.KindSink {
			sinks++
		}
	}
	if blocks.Lines == 0 || sinks == 0 {
		return
	}
	lag := status.Lag[0]
	amountPerLine := float64(blocks.Read) / float64(blocks.Lines)
	// Estimate how many input lines are finished. Assume that every sink gets every line, and either writes it or drops it
	// as a duplicate. Lines that have failed are finished too.
	finishedLines := min((status.LinesOut+status.Duplicates)/sinks+status.FailedLines, status.LinesIn)
	// Behind is the amount of input that is not acked, and Done is the part of it that is already stored. Estimate Done as
	// the amount in flight, minus the size of the lines that are not stored yet. It stays below Behind, so that only the
	// final ack shows 100 %.
	lag.Done = min(blocks.InFlight-int64(float64(status.LinesIn-finishedLines)*amountPerLine), lag.Behind-1)
	if lag.Done <= 0 {
		return
	}
	if status.State == "running" && finishedLines > 0 {
		lag.CatchUpSeconds = float64(lag.Behind-lag.Done) / (float64(finishedLines) * amountPerLine) * elapsed.Seconds()
	}
	status.Lag[0] = lag
	status.RoleLags[0].Lag = lag
	status.RoleLags[0].Text = describeLag(status.RoleLags[0])
}
