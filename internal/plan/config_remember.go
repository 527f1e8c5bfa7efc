package plan

import (
	"cmp"
	"fmt"
	"slices"

	"weir/internal/connector"
	"weir/internal/pipefile"
	"weir/internal/responsecache"
	"weir/internal/worker/workerconfig"
	"weir/stream/datapath"
	"weir/topology"
)

// minCacheWaiters is the least number of lines that a role lets wait for a read or write of the response cache, in
// addition to the lines in active calls. At 1,000 calls per second, that covers a cache write of 64 ms.
const minCacheWaiters = 64

// CachesResponses reports whether a role caches the responses of its program or endpoint in this run mode. The YAML key
// `remember` requests the cache, but trial runs never use it: dry runs, tests and simulations. The node needs a data
// directory for the cache, unless the role was shipped to it. Other nodes of the cluster can then store the cache.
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
			return fmt.Errorf("role %s has remember, which needs a directory for its responses: add --data-dir DIR", name)
		}
	}
	return nil
}

// responseCacheConfig returns the worker's settings for the response cache, or nil if the role has no `remember`.
func (p *Plan) responseCacheConfig(name string) *workerconfig.Remember {
	r := p.role(name)
	if !r.wantsResponseCache() {
		return nil
	}
	// Rated means that the role has a rate limit.
	cfg := &workerconfig.Remember{Calls: r.maxConcurrentCalls(p.baseLoadLimits(name)), MaxAge: r.Remember.MaxAge, Rated: r.Rate > 0}
	if p.CachesResponses(name) {
		// The hook Decide computes the role's fingerprint, a hash of its command and files. Responses are cached under the
		// fingerprint, so that an edit invalidates them.
		cfg.Decide = func() responsecache.Decider { return p.file.RoleFingerprint(name) }
		cfg.DecideInRun = func() responsecache.Decider { return p.file.RunFingerprint(name) }
		cfg.ProjectDir, cfg.KeyBody = p.file.ProjectDir(), p.file.BodyWithoutCredentials(name)
		cfg.OutputsCannotFail = !slices.ContainsFunc(p.index.Out(name), p.mayRejectRecords)
	}
	return cfg
}

// mayRejectRecords reports false only for an edge without a key to a file or stdout that takes any text as it is.
func (p *Plan) mayRejectRecords(e topology.Edge) bool {
	sink := p.role(e.To).sinkTraits
	isLocalText := sink.Stores == connector.StoresText && (sink.File != "" || sink.Stdout)
	_, isKeyed := p.index.Key(e)
	return isKeyed || !isLocalText || sink.ByLine || sink.ReadsJSON
}

// maxConcurrentCalls returns how many lines a role with `remember` passes to its program or endpoint concurrently. limits
// has the limits that the role would have without the cache. Its Capacity is the number of records in flight.
func (r *roleInfo) maxConcurrentCalls(limits LoadLimits) int {
	switch {
	case r.Batch != nil, r.Mode == topology.KindFrame: // With `batch` or `mode: frame`, many lines are handled at a time.
		return limits.Capacity
	case r.kind == KindEndpoint:
		return r.Requests() // the limit on concurrent HTTP requests
	}
	return min(limits.Procs, limits.Capacity)
}

// LoadLimits returns the limits of a role. With a response cache, the capacity also covers lines that wait for the
// cache.
func (p *Plan) LoadLimits(name string) LoadLimits {
	r, limits := p.role(name), p.baseLoadLimits(name)
	if !r.wantsResponseCache() {
		return limits
	}
	limits.Rate.Lines = true // The rate limit counts lines, not records.
	// Disable work stealing. With `remember`, the handler itself spreads the lines of a block over concurrent calls.
	limits.Sharing = datapath.Sharing{}
	if !p.CachesResponses(name) {
		return limits
	}
	calls := r.maxConcurrentCalls(limits)
	limits.Capacity = min(calls+max(calls, minCacheWaiters), pipefile.MaxCapacity)
	limits.HandlerLoops = 0  // 0 allows as many concurrent calls of the handler as Capacity does.
	limits.Rate.Paced = true // The handler waits for the rate limit itself, so that cache hits do not count against it.
	if r.Batch == nil {
		limits.Procs = min(cmp.Or(limits.Procs, calls), calls)
	}
	return limits
}
