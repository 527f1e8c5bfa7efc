package report

import (
	"time"

	"weir/internal/responsecache"
	"weir/node/api"
	"weir/topology"
)

// A role counts as slow if its calls take at least slowCallThreshold on average, and it has been busy for at least
// minBusyTime. In a shorter run, process startup would dominate the average.
const (
	slowCallThreshold = time.Millisecond
	minBusyTime       = time.Second
)

// roleCalls returns, for `weir status`, how many calls each expensive role has made to its program or HTTP endpoint, in
// graph order. It adds up the status reports of all nodes, which the Survey holds. A role is expensive if it is slow, has
// a rate limit, or caches its responses with `remember`.
func (survey Survey) roleCalls(p topology.Pipeline) (all []api.RoleCalls) {
	sums := make(map[string]responsecache.Calls)
	busy := make(map[string]time.Duration)
	for _, r := range survey.roleReports(p.Name) {
		sums[r.Role] = sums[r.Role].Plus(r.Calls)
		busy[r.Role] += r.Times.Busy
	}
	for _, name := range p.Graph.Roles() {
		role, _ := p.Role(name)
		sum := sums[name]
		if !MakesCalls(role.Kind) {
			continue
		}
		// Made counts the calls that took place, and Remembered those that were avoided because their result was stored.
		slow := sum.Made > 0 && busy[name] >= max(minBusyTime, time.Duration(sum.Made)*slowCallThreshold)
		if slow || sum.Remembered > 0 || role.Settings["remember"] != "" || role.Settings["rate"] != "" {
			// Work out how many calls were made more than once. sum.Repeated is too high, because it counts a call as soon as its
			// result is discarded or its record redelivered. Subtract sum.Reused, the discarded results that a retry could use after
			// all. A restart resets a node's counters, so Reused may exceed Repeated.
			repeated := min(sum.Repeated-min(sum.Reused, sum.Repeated), sum.Made)
			all = append(all, api.RoleCalls{
				Role: name, Made: sum.Made, Repeated: repeated, Remembered: sum.Remembered,
				RepeatedAtMost: repeated > 0 && sum.Repeated > sum.Discarded,
			})
		}
	}
	return all
}

// nodeCalls returns the number of calls of each node that runs a program or an endpoint of p, or nil if there is none.
func (survey Survey) nodeCalls(p topology.Pipeline) (calls map[string]uint64) {
	for node, r := range survey.roleReports(p.Name) {
		if role, _ := p.Role(r.Role); MakesCalls(role.Kind) {
			if calls == nil {
				calls = make(map[string]uint64)
			}
			calls[string(node)] += r.Calls.Made
		}
	}
	return calls
}

// MakesCalls reports whether roles of kind k call a program or an HTTP endpoint.
func MakesCalls(k topology.Kind) bool {
	// The first three are programs: one process per record, and long-running ones that exchange lines or frames.
	return k == topology.KindEach || k == topology.KindLine || k == topology.KindFrame || k == topology.KindHTTP
}
