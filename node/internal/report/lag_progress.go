package report

import (
	"cmp"
	"time"

	"weir/node/api"
	"weir/topology"
)

// Blocks holds the progress counters of a tap that reads bounded input. The tap's lag,
// the input that is not acked yet, is measured in a unit such as bytes. These counters relate that unit to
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

// refineProgress improves the progress and the remaining time in the status of a pipeline whose taps have bounded input in
// one unit. The Survey holds the status reports of all nodes.
//
// The lag only shrinks with acks, which can come long after the work. One unfinished line keeps its whole block from being
// acked, and a Parquet or S3 sink acks nothing until its file is complete. refineProgress therefore counts the lines that
// have reached the sinks as done. The estimate is exact if every line produces one result, and is otherwise off by at most
// the records in flight.
func (v Survey) refineProgress(status *api.Pipeline, p topology.Pipeline) {
	// RoleLags has the lag of each tap, and Lag their sum for each unit. Total, the size of the input, is 0 for unbounded
	// input. Old marks a stale measurement.
	if len(status.Lag) != 1 || status.Lag[0].Total == 0 || status.Lag[0].Old {
		return
	}
	work := v.measureWork(p)
	if work.blocks.Lines == 0 || work.blocks.InFlight <= 0 || work.sinks == 0 {
		return
	}
	lag, blocks := &status.Lag[0], work.blocks
	amountPerLine := float64(blocks.Read) / float64(blocks.Lines)
	// Estimate how many input lines are finished. Assume that every sink gets every line, and writes it, buffers it, or drops
	// it as a duplicate. Lines that have failed are finished too. A role may also make many lines of one, so no more lines count
	// than the roles after the taps have finished.
	limit := min(status.LinesIn, cmp.Or(work.firstRoleLines, status.LinesIn))
	finishedLines := min(work.sinkLines/work.sinks, limit) + status.FailedLines + status.DeadPortLines
	unfinished := int64(float64(status.LinesIn-min(finishedLines, status.LinesIn)) * amountPerLine)
	// Behind is the amount of input that is not acked, and Done is the part of it that has reached the sinks. That is the amount
	// in flight minus the unfinished lines. A filter makes those seem too many, but the buffered lines are done in any case.
	// Done stays below Behind, so that only the final ack shows 100 %.
	buffered := int64(float64(min(work.bufferedLines/work.sinks, limit)) * amountPerLine)
	done := min(max(blocks.InFlight-unfinished, buffered), blocks.InFlight, lag.Behind-1)
	if done <= 0 {
		return
	}
	lag.Done = done
	if status.State == "running" {
		finished := max(blocks.Read-blocks.InFlight, 0) + done // since the taps started, which may be after a checkpoint
		lag.CatchUpSeconds = float64(lag.Behind-done) / float64(finished) * work.elapsed.Seconds()
	}
	// A sink does not count its lines by tap, so each tap gets its share of what is in flight.
	for i := range status.RoleLags {
		tap := &status.RoleLags[i]
		if inFlight := work.inFlightByTap[tap.Role]; inFlight > 0 && tap.Lag.Behind > 0 {
			tap.Lag.Done = min(int64(float64(done)*(float64(inFlight)/float64(blocks.InFlight))), tap.Lag.Behind-1)
			tap.Lag.CatchUpSeconds = lag.CatchUpSeconds
			tap.Text = describeLag(*tap)
		}
	}
}

// pipelineWork is what the roles of a pipeline have done, summed over all nodes.
type pipelineWork struct {
	blocks         Blocks
	inFlightByTap  map[string]int64 // the parts of blocks.InFlight
	firstRoleLines uint64           // finished by the roles directly after the taps; 0 if their nodes do not report that
	elapsed        time.Duration    // how long the pipeline has been running

	sinks         uint64 // the number of sinks that get results, as opposed to only failures or stderr
	sinkLines     uint64 // the lines that have reached those sinks
	bufferedLines uint64 // the part of sinkLines that is not stored yet
}

func (v Survey) measureWork(p topology.Pipeline) pipelineWork {
	work := pipelineWork{inFlightByTap: make(map[string]int64)}
	getsResults, followsTap := make(map[string]bool), make(map[string]bool)
	for _, e := range p.Graph.Edges {
		from, _ := p.Role(e.From)
		to, _ := p.Role(e.To)
		if from.Kind == topology.KindTap {
			followsTap[e.To] = true
		}
		isResult := e.Port != topology.PortDead && e.Port != topology.PortErr
		if to.Kind == topology.KindSink && isResult && !getsResults[e.To] {
			getsResults[e.To] = true
			work.sinks++
		}
	}
	for _, r := range v.roleReports(p.Name) {
		work.blocks = work.blocks.Plus(r.Blocks)
		work.inFlightByTap[r.Role] += r.Blocks.InFlight
		if followsTap[r.Role] {
			work.firstRoleLines += r.FinishedLines
		}
		if getsResults[r.Role] {
			work.sinkLines += r.Lines + r.BufferedLines + r.Dups
			work.bufferedLines += r.BufferedLines
		}
		// Times says how long a role's handlers have been busy, blocked or idle, summed over all of them. A tap stops counting once
		// it has read everything, which can be long before the end, so consider the sinks too.
		if r.Blocks.Lines > 0 || getsResults[r.Role] {
			work.elapsed = max(work.elapsed, (r.Times.Busy+r.Times.Blocked+r.Times.Idle)/time.Duration(max(r.Times.Handlers, 1)))
		}
	}
	return work
}
