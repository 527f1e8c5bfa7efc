package cachestore

import (
	"slices"

	"weir/consensus/state"
	"weir/stream"
	"weir/topology"
)

// This file determines which node owns the store for a pipeline's cached responses or output journal. That depends on
// how the pipeline is run:
//
//   - A pipeline that lasts only as long as one command, such as `weir run`, is called a single run here. It keeps its
//     responses and its journal in one directory.
//   - A long-running pipeline keeps its responses in a replicated shard. Its journal is divided by source, that is, by
//     partition of a tap, and each part is on the node that reads the source.

// storeLocation identifies a store on a node. An empty node means that there is no such store.
type storeLocation struct {
	node topology.NodeID
	kind storeKind
}

// storeKind distinguishes the stores of one node.
type storeKind byte

const (
	storeDirectory storeKind = iota // the store in Config.Dir
	storeShard                      // the shard with the responses of long-running pipelines
)

// scope returns the name that separates a pipeline's entries from those of other pipelines in the same store. That is the
// pipeline's name, or "" for a single run. The store of a single run has only one pipeline, and a later command must find
// the entries even if it runs the pipeline under another name.
func (s *Service) scope(pipeline string) string {
	p, _ := s.cfg.ClusterLog.State().Pipeline(pipeline)
	// OfRun is set if this node was started for a single run, and uses that run's data directory. A node of a cluster recognizes
	// a single run by its Owner, which is the node of the CLI command that started it.
	if s.cfg.OfRun || p.Owner != "" {
		return ""
	}
	return pipeline
}

func scopedRoleName(scope, role string) string { return scope + "/" + role }

// locateRunStore returns the store of a pipeline that is a single run. If the store belongs in this node's directory and
// does not exist yet, it is created only if create is set.
func (s *Service) locateRunStore(pipeline string, create bool) storeLocation {
	if s.cfg.OfRun {
		// Several nodes may share Config.Dir. The one that has locked it owns the store, and serves the others. If none has, owner
		// makes this node take the lock.
		return storeLocation{node: s.dirStore.findOrBecomeOwner(create)}
	}
	state := s.cfg.ClusterLog.State()
	p, _ := state.Pipeline(pipeline)
	return s.locateDirectory(state, p.Owner)
}

// locateDirectory returns the directory store of a node, or the zero location if it has no data directory.
func (s *Service) locateDirectory(state *state.State, id topology.NodeID) storeLocation {
	n, _ := state.Node(id)
	if !n.Disk && !slices.Contains(n.Tags, topology.TagKeeps) { // TagKeeps marks a CLI command's node that has a data directory
		return storeLocation{}
	}
	return storeLocation{node: id}
}

// locateJournal returns the store that holds the output journal of a source. For a long-running pipeline, that is on
// the node that reads the source.
func (s *Service) locateJournal(pipeline string, source uint64, create bool) storeLocation {
	if s.scope(pipeline) == "" {
		return s.locateRunStore(pipeline, create)
	}
	state := s.cfg.ClusterLog.State()
	// Rebuild the cached index whenever the Raft log has advanced.
	index := s.sourceReaders.Load()
	if index == nil || index.logIndex != state.Index {
		index = s.buildSourceIndex(state)
		s.sourceReaders.Store(index)
	}
	location := s.locateDirectory(state, index.readers[source])
	// The store is in this node's directory, so make sure that it is open.
	if location.node == s.cfg.Self {
		location.node = s.dirStore.findOrBecomeOwner(create)
	}
	return location
}

// sourceIndex maps each source ID to the node that reads it. It omits nodes whose release cannot store a journal.
type sourceIndex struct {
	// logIndex is the Raft index of the state from which readers was built. Keeping a pointer to that state instead would keep
	// its job backlog in memory.
	logIndex uint64
	readers  map[uint64]topology.NodeID
}

func (s *Service) buildSourceIndex(state *state.State) *sourceIndex {
	readers := make(map[uint64]topology.NodeID)
	for _, p := range state.Pipelines {
		for _, c := range p.Claims {
			readers[stream.SourceID(p.Name, c.Role, c.Partition)] = c.Holder
		}
	}
	return &sourceIndex{state.Index, readers}
}
