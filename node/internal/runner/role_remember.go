package runner

import (
	"context"
	"errors"
	"time"

	"weir/internal/responsecache"
	"weir/internal/responsecache/importlist"
	"weir/internal/roleconfig"
)

// errNoCacheNode explains why a role with `remember` cannot start. Its response cache needs at least one node with a data
// directory.
var errNoCacheNode = errors.New("it has remember, which needs a node with --data-dir")

// attachResponseCache gives the handler of a role with `remember` access to its response cache, which lets it reuse the
// response to an earlier, identical request. The handler of a function also gets the reporter for its modules.
func (env *nodeEnv) attachResponseCache(key roleconfig.Key, cfg roleconfig.Role) error {
	if h, ok := cfg.Handler.(interface{ ReportImports(importlist.Reporter) }); ok && env.ResponseCache != nil {
		h.ReportImports(env.ResponseCache.ImportReporter(key.Pipeline, key.Role))
	}
	h, ok := cfg.Handler.(interface{ Remember(responsecache.Opener) })
	if !ok || !cfg.Remembers {
		return nil
	}
	// The handler opens its cache by calling open with a fingerprint, a hash of everything besides the input line that
	// determines a response. env.Answers is the store of all response caches. Its method Memory returns the cache of one
	// role, or nil if no node can store it.
	open := func(fingerprint responsecache.Decider, maxAge time.Duration) responsecache.Memory {
		return env.ResponseCache.OpenCache(key.Pipeline, key.Role, fingerprint, maxAge)
	}
	// Open a cache with dummy arguments, only to test whether some node can store one.
	if env.ResponseCache == nil || open(responsecache.Decider{}, 0) == nil {
		return errNoCacheNode
	}
	h.Remember(open)
	return nil
}

// ForgetAnswers deletes the cached responses of a role. It also deletes those stored under the given fingerprints, which
// the role may have used while it had another name. If the store is unavailable, it waits.
func (rn *Runner) ForgetAnswers(ctx context.Context, key roleconfig.Key, fingerprints ...[16]byte) error {
	return rn.ResponseCache.Forget(ctx, key.Pipeline, key.Role, fingerprints...)
}

// ForgetResponse deletes one response from the cache of a pipeline. If the store is unavailable, it waits.
func (rn *Runner) ForgetResponse(ctx context.Context, pipeline string, entry responsecache.Entry) error {
	if rn.ResponseCache == nil {
		return nil
	}
	return rn.ResponseCache.ForgetEntry(ctx, pipeline, entry)
}
