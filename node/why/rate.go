package why

import (
	"slices"

	"weir/node/api"
)

// paced is the share of the time in which the rate allowed no record, from 0 to 1.
func (w work) paced() float64 { return float64(w.Paced) / float64(max(w.Busy+w.Blocked+w.Idle, 1)) }

// tightestRate finds the role whose rate sets the pace. A role with a higher rate may reach that for a moment too, when it catches up.
// So of several, it is the one that its rate has held longest since the start.
func (p *pipeline) tightestRate(r *role) *api.Limit {
	tighter := func(other *role) bool { return other.paced() >= atRate && other.total().paced() > r.total().paced() }
	if r.paced() < atRate || slices.ContainsFunc(p.roles, tighter) {
		return nil
	}
	return hindered(r)
}

func (r *role) limitsByRate() *api.Limit {
	return r.limits(api.CauseRate, "Raise rate: in its file, if what it calls allows that.", "It takes as much as its rate allows.")
}
