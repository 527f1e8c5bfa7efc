package state

import (
	"slices"

	"weir/topology"
)

// Long-running pipelines share one response cache, in which roles with `remember` store their responses ("answers" in
// exported names). This file tracks which nodes hold that cache.
//
// The cache is a single shard, a replicated unit of role state. To reuse the shard machinery, it belongs to a
// pseudo-pipeline, State.Answers, which is not in State.Pipelines. That pipeline has no graph, cannot be removed and
// never fails. Every node with a data directory is a Host, which means that it may be given a replica.

const (
	// AnswersName is the name of the pseudo-pipeline and of its only role. A pipeline file cannot use this name.
	AnswersName = "@answers"

	kindCreateResponseCache Kind = "keep_answers"

	// featureResponseCache is the feature version (State.Rules) that introduced State.Answers.
	featureResponseCache = 5
)

// KeepAnswers returns a command that creates the response cache, State.Answers, if it does not exist. The command
// raises the feature version, so all nodes must support the newest one (NewestRules).
func KeepAnswers() Command { return Command{Version: commandVersion, Kind: kindCreateResponseCache} }

// Sharded returns all pipelines that can have shards: the regular ones, and the response cache if it exists.
func (s *State) Sharded() []Pipeline {
	if s.Answers == nil {
		return s.Pipelines
	}
	return append(slices.Clip(s.Pipelines), *s.Answers)
}

// mutableSharded returns a private, writable copy of one of the pipelines in Sharded, or nil. The copy replaces the
// original in s.
func (s *State) mutableSharded(name string) *Pipeline {
	if name != AnswersName || s.Answers == nil {
		return s.mutablePipeline(name)
	}
	s.Answers = new(*s.Answers)
	return s.Answers
}

func (s *State) createResponseCache() error {
	if s.Answers == nil {
		// Only whole-input roles can have shards, so the cache's role is declared as one.
		role := topology.Role{Name: AnswersName, Kind: topology.KindWhole}
		s.Answers = &Pipeline{Pipeline: topology.Pipeline{Name: AnswersName, Roles: []topology.Role{role}}}
		s.syncCacheHosts()
	}
	return s.raiseFeatureVersion(featureResponseCache)
}

// syncCacheHosts updates the hosts of the response cache to be exactly the roster's nodes that have a data directory.
func (s *State) syncCacheHosts() {
	if s.Answers == nil {
		return
	}
	p := s.mutableSharded(AnswersName)
	p.Hosts = slices.DeleteFunc(slices.Clone(p.Hosts), func(h Host) bool {
		n, _ := s.Node(h.Node)
		return n.Boot != h.Boot || !n.Disk // the node has restarted or left, or has no data directory
	})
	for _, n := range s.Roster {
		_, isHost := p.Host(AnswersName, n.ID)
		if n.Disk && !isHost {
			p.addHost(Host{Role: AnswersName, Node: n.ID, Boot: n.Boot}, s.Index)
		}
	}
}
