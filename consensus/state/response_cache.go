package state

import (
	"slices"

	"weir/internal/formatversion"
	"weir/topology"
)

// Long-running pipelines share one response cache, in which roles with `remember` store their responses ("answers" in
// exported names). This file tracks which nodes hold that cache.
//
// The cache is a single shard, a replicated unit of role state. Shards always belong to a role of a pipeline, so the cache
// has a pseudo-pipeline, State.ResponseCache, which is not in State.Pipelines. That pipeline has no graph, cannot be
// removed and never fails. A role's hosts are the nodes that may be given a replica of its shards. The hosts of the cache
// are all nodes that have a data directory.

const (
	// ResponseCacheName is the name of the pseudo-pipeline and of its only role. A pipeline file cannot use this name.
	ResponseCacheName = "@answers"

	kindCreateResponseCache Kind = "keep_answers"
)

// CreateResponseCache returns a command that creates the response cache if it does not exist. The command raises the
// cluster's feature version to formatversion.ResponseCache.
func CreateResponseCache() Command {
	return Command{Version: commandVersion, Kind: kindCreateResponseCache}
}

// Sharded returns all pipelines that can have shards: the regular ones, and the response cache if it exists.
func (s *State) Sharded() []Pipeline {
	if s.ResponseCache == nil {
		return s.Pipelines
	}
	return append(slices.Clip(s.Pipelines), *s.ResponseCache)
}

// mutableShardedPipeline returns a private, writable copy of the named pipeline, which may be that of the response
// cache. The copy replaces the original in s. The result is nil if there is no such pipeline.
func (s *State) mutableShardedPipeline(name string) *Pipeline {
	if name != ResponseCacheName || s.ResponseCache == nil {
		return s.mutablePipeline(name)
	}
	s.ResponseCache = new(*s.ResponseCache)
	return s.ResponseCache
}

func (s *State) createResponseCache() error {
	if s.ResponseCache == nil {
		// In the log, any role that has shards is of the kind KindWhole, whether or not it is a whole-input role.
		role := topology.Role{Name: ResponseCacheName, Kind: topology.KindWhole}
		s.ResponseCache = &Pipeline{Pipeline: topology.Pipeline{Name: ResponseCacheName, Roles: []topology.Role{role}}}
		s.syncCacheHosts()
	}
	return s.raiseFeatureVersion(formatversion.ResponseCache)
}

// syncCacheHosts updates the hosts of the response cache to be exactly the roster's nodes that have a data directory.
func (s *State) syncCacheHosts() {
	if s.ResponseCache == nil {
		return
	}
	p := s.mutableShardedPipeline(ResponseCacheName)
	p.Hosts = slices.DeleteFunc(slices.Clone(p.Hosts), func(h Host) bool {
		n, _ := s.Node(h.Node)
		return n.Boot != h.Boot || !n.Disk // the node has restarted or left, or has no data directory
	})
	for _, n := range s.Roster {
		_, isHost := p.Host(ResponseCacheName, n.ID)
		if n.Disk && !isHost {
			p.addHost(Host{Role: ResponseCacheName, Node: n.ID, Boot: n.Boot}, s.Index) // s.Index is the index of the current log entry
		}
	}
}
