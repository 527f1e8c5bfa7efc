package report

import (
	"time"

	"weir/node/api"
	"weir/topology"
)

// Blocks relates the lag of a tap to its lines, where it reads blocks or files, and the input has an end. Its amounts are in the unit of the lag.
type Blocks struct {
	InFlight int64  `json:"in_flight"` // This much is read and not acked.
	Read     int64  `json:"read"`      // This much is read,
	Lines    uint64 `json:"lines"`     // and it has so many lines.
}

// Plus returns the sum for two partitions.
func (b Blocks) Plus(o Blocks) Blocks {
	return Blocks{b.InFlight + o.InFlight, b.Read + o.Read, b.Lines + o.Lines}
}

// addProgress refines the progress and the forecast of a pipeline with one tap. Behind a slow role, a block may take an hour to be acked,
// and one late line holds back the position. So the lines that have reached the sinks count as done. That is exact if each line has one
// result, and otherwise wrong by at most the records in flight.
func (v Survey) addProgress(out *api.Pipeline, p topology.Pipeline) {
	if len(out.RoleLags) != 1 || len(out.Lag) != 1 || out.Lag[0].Total == 0 || out.Lag[0].Old {
		return
	}
	var blocks Blocks
	var took time.Duration
	for _, r := range v.rolesOf(p.Name) {
		blocks = blocks.Plus(r.Blocks)
		// The times of a tap stop when it has read all, which may be long before the end.
		role, _ := p.Role(r.Role)
		if r.Blocks.Lines > 0 || role.Kind == topology.KindSink {
			took = max(took, (r.Times.Busy+r.Times.Blocked+r.Times.Idle)/time.Duration(max(r.Times.Handlers, 1)))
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
	stored := min((out.LinesOut+out.Duplicates)/sinks+out.FailedLines, out.LinesIn)
	lag.Done = min(blocks.InFlight-int64(float64(out.LinesIn-stored)*perLine), lag.Behind-1)
	if lag.Done <= 0 {
		return
	}
	if out.State == "running" && stored > 0 {
		lag.CatchUpSeconds = float64(lag.Behind-lag.Done) / (float64(stored) * perLine) * took.Seconds()
	}
	out.Lag[0] = lag
	out.RoleLags[0].Lag = lag
	out.RoleLags[0].Text = lagSentence(out.RoleLags[0])
}
