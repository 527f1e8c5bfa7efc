package why

import (
	"fmt"
	"strings"

	"weir/node/api"
)

// lags finds a pipeline that cannot be said to keep up, though no role limits it: a tap is far behind, or cannot tell.
func (p *pipeline) lags(status api.Pipeline) *api.Limit {
	read, but := p.intake()
	text := fmt.Sprintf("no role limits it at the moment (%s).%s", rate(read), but)
	if tap, ok := find(status.RoleLags, func(r api.RoleLag) bool { return r.Error != "" }); ok {
		return &api.Limit{Cause: api.CauseUnknown, Role: tap.Role, Text: text, Advice: "weir logs " + tap.Role + " may say more."}
	}
	if tap, ok := find(status.RoleLags, func(r api.RoleLag) bool { return r.Lag.Far }); ok {
		return &api.Limit{Cause: api.CauseBehind, Role: tap.Role, Text: text, Advice: "Ask again: the input may just have come."}
	}
	return nil
}

// withLags adds to a verdict the taps that are far behind or cannot tell. If something limits the pipeline, it also adds those that fall
// behind, and if it is paused, all that have input left. Then it adds the watermarks.
func withLags(limit api.Limit, status api.Pipeline) api.Limit {
	for _, r := range status.RoleLags {
		grows := r.Lag.GrowthPerSecond > 0 && limit.Cause != api.CauseNone || limit.Cause == api.CausePaused
		if r.Lag.Far || r.Error != "" || grows && r.Lag.Behind > 0 {
			limit.Lags += " " + strings.ToUpper(r.Text[:1]) + r.Text[1:] + "."
		}
	}
	for _, w := range status.Watermarks {
		limit.Lags += " " + strings.ToUpper(w.Text[:1]) + w.Text[1:] + "."
	}
	limit.Text += limit.Lags
	return limit
}
