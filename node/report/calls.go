package report

import (
	"time"

	"weir/internal/responsecache"
	"weir/node/api"
	"weir/topology"
)

// A role is slow if a call takes slowCall, and it has worked for slowBusy. In a shorter run, the start of a process would decide.
const (
	slowCall = time.Millisecond
	slowBusy = time.Second
)

// calls returns the counts of the costly roles, in the order of the graph.
func (v Survey) calls(p topology.Pipeline) (all []api.RoleCalls) {
	sums := make(map[string]responsecache.Calls)
	busy := make(map[string]time.Duration)
	for _, r := range v.rolesOf(p.Name) {
		sums[r.Role] = sums[r.Role].Plus(r.Calls)
		busy[r.Role] += r.Times.Busy
	}
	for _, name := range p.Graph.Roles() {
		role, _ := p.Role(name)
		sum := sums[name]
		if !MakesCalls(role.Kind) {
			continue
		}
		slow := sum.Made > 0 && busy[name] >= max(slowBusy, time.Duration(sum.Made)*slowCall)
		if slow || sum.Remembered > 0 || role.Settings["remember"] != "" || role.Settings["rate"] != "" {
			repeated := min(sum.Repeated-sum.Reused, sum.Made)
			all = append(all, api.RoleCalls{Role: name, Made: sum.Made, Repeated: repeated, Remembered: sum.Remembered})
		}
	}
	return all
}

// MakesCalls reports whether a role of this kind calls a program or an endpoint.
func MakesCalls(k topology.Kind) bool {
	return k == topology.KindEach || k == topology.KindLine || k == topology.KindFrame || k == topology.KindHTTP
}
