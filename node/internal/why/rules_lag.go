package why

import (
	"fmt"
	"strings"

	"weir/node/api"
)

// checkTapLag runs when `weir why` has found no role that is a bottleneck. Before it claims that the pipeline keeps up,
// it must consider each tap's lag, the input that is not acked yet. If a tap cannot measure its lag, or is far behind,
// checkTapLag returns a diagnosis (an api.Limit) that says so. Otherwise it returns nil.
//
// A tap is far behind (Lag.Far) if its lag is more than it gets acked in 10 seconds.
func (p *pipelineLoad) checkTapLag(status api.Pipeline) *api.Limit {
	rate, caveats := p.inputRate() // caveats says where records are buffered, dead-lettered or dropped
	text := fmt.Sprintf("no role limits it at the moment (%s).%s", p.formatRate(rate), caveats)
	if tap, ok := find(status.RoleLags, func(r api.RoleLag) bool { return r.Error != "" }); ok {
		return &api.Limit{Cause: api.CauseUnknown, Role: tap.Role, Text: text, Advice: "weir logs " + tap.Role + " may show more."}
	}
	if tap, ok := find(status.RoleLags, func(r api.RoleLag) bool { return r.Lag.Far }); ok {
		return &api.Limit{Cause: api.CauseBehind, Role: tap.Role, Text: text, Advice: "Try again: the input may have just arrived."}
	}
	return nil
}

// withLags appends sentences about the lags of taps, and about all watermarks, to the text of a diagnosis. The field
// Lags holds a copy of them. A tap's lag is mentioned if:
//
//   - the tap is far behind, or cannot measure its lag;
//   - the lag is growing while the pipeline has a bottleneck; or
//   - the pipeline is paused, and the tap has input left.
func withLags(diagnosis api.Limit, status api.Pipeline) api.Limit {
	for _, r := range status.RoleLags {
		showIfBehind := r.Lag.GrowthPerSecond > 0 && diagnosis.Cause != api.CauseNone || diagnosis.Cause == api.CausePaused
		if r.Lag.Far || r.Error != "" || showIfBehind && r.Lag.Behind > 0 { // Behind is the size of the lag.
			diagnosis.Lags += " " + strings.ToUpper(r.Text[:1]) + r.Text[1:] + "."
		}
	}
	for _, w := range status.Watermarks {
		diagnosis.Lags += " " + strings.ToUpper(w.Text[:1]) + w.Text[1:] + "."
	}
	diagnosis.Text += diagnosis.Lags
	return diagnosis
}
