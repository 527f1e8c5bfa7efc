package plan

import (
	"cmp"
	"fmt"

	"weir/internal/pipefile"
	"weir/internal/responsecache"
	"weir/node/worker"
	"weir/stream"
	"weir/topology"
)

// storeWaiters is how many lines of a role with remember may wait for the store at least, besides those in calls. At 1,000 calls a
// second, that covers a write of 64 ms.
const storeWaiters = 64

// CachesResponses reports whether a role stores its answers in this way to run. A trial, a test and a simulation store none.
// The node of a shipped role needs no data directory, since the answers are elsewhere.
func (p *Plan) CachesResponses(name string) bool {
	return p.of(name).remembers() && !p.way.Trial && (p.way.DataDir || p.file.IsShipped())
}

func (r *role) remembers() bool {
	return r.Remember != nil && (r.kind == KindProgram || r.kind == KindEndpoint)
}

// CheckResponseCache refuses the first of these roles that has remember and could store nothing.
func (p *Plan) CheckResponseCache(names ...string) error {
	for _, name := range names {
		if p.of(name).remembers() && !p.CachesResponses(name) {
			return fmt.Errorf("role %s has remember, which needs a place for its answers: add --data-dir DIR", name)
		}
	}
	return nil
}

// remember returns the Remember of a worker.Config.
func (p *Plan) remember(name string) *worker.Remember {
	r := p.of(name)
	if !r.remembers() {
		return nil
	}
	cfg := &worker.Remember{Calls: r.callsAtOnce(p.plainLoad(name)), MaxAge: r.Remember.MaxAge, Rated: r.Rate > 0}
	if p.CachesResponses(name) {
		cfg.Decide = func() answer.Decider { return p.file.RoleFingerprint(name) }
	}
	return cfg
}

// callsAtOnce is how many lines a role with remember gives its program or endpoint at once. l is its load without remember.
func (r *role) callsAtOnce(l LoadLimits) int {
	switch {
	case r.Batch != nil, r.Mode == topology.KindFrame:
		return l.Capacity
	case r.kind == KindEndpoint:
		return r.Requests()
	}
	return min(l.Procs, l.Capacity)
}

// LoadLimits returns the load of a role.
func (p *Plan) LoadLimits(name string) LoadLimits {
	r, l := p.of(name), p.plainLoad(name)
	if !r.remembers() {
		return l
	}
	l.Rate.Lines = true
	l.Sharing = stream.Sharing{} // It asks for the lines of a block at once by itself.
	if !p.CachesResponses(name) {
		return l
	}
	calls := r.callsAtOnce(l)
	l.Capacity = min(calls+max(calls, storeWaiters), pipefile.MaxCapacity)
	l.HandlerLoops = 0
	l.Rate.Paced = true
	if r.Batch == nil {
		l.Procs = min(cmp.Or(l.Procs, calls), calls)
	}
	return l
}
