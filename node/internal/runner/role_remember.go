package runner

import (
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
	if h, ok := cfg.Handler.(interface{ ReportImports(importlist.Reporter) }); ok {
		h.ReportImports(env.ResponseCache.ImportReporter(key.Pipeline, key.Role))
	}
	h, ok := cfg.Handler.(interface{ Remember(responsecache.Opener) })
	if !ok || !cfg.Remembers {
		return nil
	}
	// The handler opens its cache by calling open with a fingerprint, a hash of everything besides the input line that
	// determines a response. OpenCache returns the cache of one role, or nil if no node can store it.
	open := func(fingerprint responsecache.Decider, maxAge time.Duration) responsecache.Memory {
		return env.ResponseCache.OpenCache(key.Pipeline, key.Role, fingerprint, maxAge)
	}
	// Open a cache with dummy arguments, only to test whether some node can store one.
	if open(responsecache.Decider{}, 0) == nil {
		return errNoCacheNode
	}
	h.Remember(open)
	return nil
}
