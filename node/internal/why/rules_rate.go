package why

import (
	"slices"

	"weir/node/api"
)

// throttledFraction returns the fraction of the time, from 0 to 1, in which the role's rate limit admitted no record.
func (w workStats) throttledFraction() float64 {
	// Busy, Blocked and Idle add up to the handlers' total time. Paced is the part of it spent waiting for the rate limit.
	return float64(w.Paced) / float64(max(w.Busy+w.Blocked+w.Idle, 1))
}

// checkRateLimit is one of the rules by which `weir why` finds a pipeline's bottleneck. The rules examine the load of each
// role during a short period of measurement. This one returns a diagnosis (an api.Limit) if the rate limit of the role r
// determines the pipeline's throughput, and nil otherwise. A role counts as throttled if it waited for its rate limit for
// at least the fraction minThrottled of that period.
//
// A role whose rate limit is not the tightest can be throttled too, briefly, while it works off a backlog. So among
// several throttled roles, the rule picks the one that has waited for the largest part of the time since it started.
func (p *pipelineLoad) checkRateLimit(r *roleLoad) *api.Limit {
	isMoreThrottled := func(other *roleLoad) bool {
		return other.throttledFraction() >= minThrottled && other.sinceStart().throttledFraction() > r.sinceStart().throttledFraction()
	}
	// Compare r only with blockingRoles, the roles that can slow down the taps. A role downstream of a lossy edge cannot.
	if r.throttledFraction() < minThrottled || slices.ContainsFunc(p.blockingRoles, isMoreThrottled) {
		return nil
	}
	// checkReportedWait builds the diagnosis from what the role itself reports that it is waiting for. That is the rate
	// limit, unless the role reports a more specific cause, such as a retry.
	return checkReportedWait(r)
}

// rateBottleneck returns the diagnosis for a role that is at its rate limit.
func (r *roleLoad) rateBottleneck() *api.Limit {
	// blame names the role as the bottleneck. Its arguments are the cause, the advice to the user, and the explanation.
	return r.blame(api.CauseRate, "Raise rate: in its file, if what it calls allows that.", "It is running at its rate limit.")
}
