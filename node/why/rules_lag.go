package why

import (
	"fmt"
	"strings"

	"weir/node/api"
)

// checkTapLag is a fallback for a pipeline in which no role is a bottleneck. It keeps `weir why` from claiming that the
// pipeline keeps up while a tap cannot measure its lag (the input that is not acked yet), or is far behind (Lag.Far).
// It returns an api.Limit, the diagnosis of what limits the pipeline, or nil if neither applies.
func (p *pipelineLoad) checkTapLag(status api.Pipeline) *api.Limit {
	rate, caveats := p.inputRate()
	text := fmt.Sprintf("no role limits it at the moment (%s).%s", formatRate(rate), caveats)
	if tap, ok := find(status.RoleLags, func(r api.RoleLag) bool { return r.Error != "" }); ok {
		return &api.Limit{Cause: api.CauseUnknown, Role: tap.Role, Text: text, Advice: "weir logs " + tap.Role + " may say more."}
	}
	if tap, ok := find(status.RoleLags, func(r api.RoleLag) bool { return r.Lag.Far }); ok {
		return &api.Limit{Cause: api.CauseBehind, Role: tap.Role, Text: text, Advice: "Ask again: the input may just have come."}
	}
	return nil
}

// withLags appends the relevant lags and all watermarks to the text of a bottleneck diagnosis. A tap's lag is relevant
// if:
//
//   - the tap is far behind (Far), or cannot measure its lag;
//   - the lag is growing while the pipeline has a bottleneck; or
//   - the pipeline is paused, and the tap has input left (Behind).
func withLags(limit api.Limit, status api.Pipeline) api.Limit {
	for _, r := range status.RoleLags {
		relevant := r.Lag.GrowthPerSecond > 0 && limit.Cause != api.CauseNone || limit.Cause == api.CausePaused
		if r.Lag.Far || r.Error != "" || relevant && r.Lag.Behind > 0 {
			limit.Lags += " " + strings.ToUpper(r.Text[:1]) + r.Text[1:] + "."
		}
	}
	for _, w := range status.Watermarks {
		limit.Lags += " " + strings.ToUpper(w.Text[:1]) + w.Text[1:] + "."
	}
	limit.Text += limit.Lags
	return limit
}
