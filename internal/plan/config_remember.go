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

// minCacheWaiters is the least capacity that a role gets for lines that are waiting for a read or write of the response
// cache, on top of the lines in active calls. At 1,000 calls per second, that covers a cache write of 64 ms.
const minCacheWaiters = 64

// CachesResponses reports whether a role caches the responses of its program or endpoint in this run mode. The YAML key
// `remember` requests the cache, but dry runs, tests and simulations (RunMode.Trial) never use it. The cache needs a data
// directory, except on a node that got the role from the cluster (a shipped role), where it is stored elsewhere.
func (p *Plan) CachesResponses(name string) bool {
	return p.role(name).wantsResponseCache() && !p.runMode.Trial && (p.runMode.DataDir || p.file.IsShipped())
}

// wantsResponseCache reports whether the role is a program or an endpoint with `remember`.
func (r *roleInfo) wantsResponseCache() bool {
	return r.Remember != nil && (r.kind == KindProgram || r.kind == KindEndpoint)
}

// CheckResponseCache returns an error for the first named role that has `remember`, but nowhere to store responses.
func (p *Plan) CheckResponseCache(names ...string) error {
	for _, name := range names {
		if p.role(name).wantsResponseCache() && !p.CachesResponses(name) {
			return fmt.Errorf("role %s has remember, which needs a place for its answers: add --data-dir DIR", name)
		}
	}
	return nil
}

// responseCacheConfig returns the worker's settings for the response cache, or nil if the role has no `remember`.
func (p *Plan) responseCacheConfig(name string) *worker.Remember {
	r := p.role(name)
	if !r.wantsResponseCache() {
		return nil
	}
	cfg := &worker.Remember{Calls: r.maxConcurrentCalls(p.baseLoadLimits(name)), MaxAge: r.Remember.MaxAge, Rated: r.Rate > 0} // Rated: has a rate limit
	if p.CachesResponses(name) {
		// Despite its name, Decide computes a fingerprint: a hash of the role's command and files. Responses are cached under it,
		// so that an edit invalidates them.
		cfg.Decide = func() responsecache.Decider { return p.file.RoleFingerprint(name) }
	}
	return cfg
}

// maxConcurrentCalls returns how many lines a role with `remember` passes to its program or endpoint concurrently. l has
// the role's limits without the cache.
func (r *roleInfo) maxConcurrentCalls(l LoadLimits) int {
	switch {
	case r.Batch != nil, r.Mode == topology.KindFrame: // One process handles many lines at a time.
		return l.Capacity
	case r.kind == KindEndpoint:
		return r.Requests() // the limit on concurrent HTTP requests
	}
	return min(l.Procs, l.Capacity)
}

// LoadLimits returns the limits of a role. With a response cache, the capacity also covers lines that wait for the
// cache.
func (p *Plan) LoadLimits(name string) LoadLimits {
	r, l := p.role(name), p.baseLoadLimits(name)
	if !r.wantsResponseCache() {
		return l
	}
	l.Rate.Lines = true          // The rate limit counts lines, not records.
	l.Sharing = stream.Sharing{} // Disable work stealing, because the role itself requests the lines of a block concurrently.
	if !p.CachesResponses(name) {
		return l
	}
	calls := r.maxConcurrentCalls(l)
	l.Capacity = min(calls+max(calls, minCacheWaiters), pipefile.MaxCapacity)
	l.HandlerLoops = 0  // Only Capacity limits the goroutines that call the handler.
	l.Rate.Paced = true // The handler takes the rate limit's tokens itself, so that cache hits are free.
	if r.Batch == nil {
		l.Procs = min(cmp.Or(l.Procs, calls), calls)
	}
	return l
}
