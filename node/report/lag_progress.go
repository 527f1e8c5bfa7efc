package report

import (
	"time"

	"weir/node/api"
	"weir/topology"
)

// Blocks holds a tap's progress counters. They relate its lag, the input that is not acked yet, to its lines, so that
// progress can be estimated within a block (a record of many lines). They are reported by taps that read bounded input
// as blocks or entire files. Amounts are in the unit of the lag, such as bytes.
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
// The lag only shrinks when an entire block is acked. With a slow role downstream, that can take an hour, and a single
// late line holds back the tap's position. So lines that have reached the sinks are counted as done. The estimate is
// exact if every line produces one result, and is otherwise off by at most the records in flight.
func (v Survey) refineProgress(out *api.Pipeline, p topology.Pipeline) {
	// Only bounded input has a Total, and Old marks a stale measurement.
	if len(out.RoleLags) != 1 || len(out.Lag) != 1 || out.Lag[0].Total == 0 || out.Lag[0].Old {
		return
	}
	var blocks Blocks
	var elapsed time.Duration
	for _, r := range v.roleReports(p.Name) {
		blocks = blocks.Plus(r.Blocks)
		// A tap's timers stop once it has read everything, which can be long before the end, so consider the sinks'
		// timers too.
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
	lag := out.Lag[0]
	perLine := float64(blocks.Read) / float64(blocks.Lines)
	// Estimate the input lines that are finished: those written or deduplicated per sink, plus those that failed.
	stored := min((out.LinesOut+out.Duplicates)/sinks+out.FailedLines, out.LinesIn)
	// Behind is the amount of input that is not acked, and Done is the part of it that is already stored. Estimate Done as
	// the amount in flight, minus the size of the lines that are not stored yet. It stays below Behind, so that only the
	// final ack shows 100 %.
	lag.Done = min(blocks.InFlight-int64(float64(out.LinesIn-stored)*perLine), lag.Behind-1)
	if lag.Done <= 0 {
		return
	}
	if out.State == "running" && stored > 0 {
		lag.CatchUpSeconds = float64(lag.Behind-lag.Done) / (float64(stored) * perLine) * elapsed.Seconds()
	}
	out.Lag[0] = lag
	out.RoleLags[0].Lag = lag
	out.RoleLags[0].Text = describeLag(out.RoleLags[0])
}
