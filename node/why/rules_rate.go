package why

import (
	"slices"

	"weir/node/api"
)

// throttled returns the fraction of the time, from 0 to 1, in which the role's rate limit admitted no record.
func (w workStats) throttled() float64 {
	// Paced is the time spent waiting for the rate limit. It is included in the other three.
	return float64(w.Paced) / float64(max(w.Busy+w.Blocked+w.Idle, 1))
}

// checkRateLimit is the bottleneck rule for the role whose rate limit determines the pipeline's throughput. A role with
// a higher limit can briefly reach its own limit too, while it catches up. So among several throttled roles, the rule
// picks the one that has been throttled for the largest part of its lifetime.
func (p *pipelineLoad) checkRateLimit(r *roleLoad) *api.Limit {
	tighter := func(other *roleLoad) bool {
		return other.throttled() >= minThrottled && other.sinceStart().throttled() > r.sinceStart().throttled()
	}
	if r.throttled() < minThrottled || slices.ContainsFunc(p.blockingRoles, tighter) {
		return nil
	}
	// That rule finds the rate limit too, but prefers a more specific wait, such as a retry.
	return checkReportedWait(r)
}

// rateBottleneck returns the diagnosis for a role that is at its rate limit.
func (r *roleLoad) rateBottleneck() *api.Limit {
	return r.blame(api.CauseRate, "Raise rate: in its file, if what it calls allows that.", "It takes as much as its rate allows.")
}
