package cachestore

import (
	"slices"

	"weir/consensus"
	"weir/stream"
	"weir/topology"
)

// This file determines which node owns the store for a pipeline's cached responses or output journal. That depends on
// how the pipeline is run:
//
//   - A single run lasts as long as one command, such as `weir run`. It keeps both in one directory.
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
	storeShard                      // the replicated shard
)

// scope returns the name that separates a pipeline's entries from those of other pipelines. It is empty for a single
// run, whose store has only one pipeline, and whose pipeline name may change.
func (s *Service) scope(pipeline string) string {
	p, _ := s.cfg.Ledger.State().Pipeline(pipeline) // cfg.Ledger is the Raft log
	// The pipeline is a single run if this node's directory belongs to one (OfRun). On a cluster, it is a single run if it
	// has an Owner, which is the node of the CLI command that started it.
	if s.cfg.OfRun || p.Owner != "" {
		return ""
	}
	return pipeline
}

func scopedRoleName(scope, role string) string { return scope + "/" + role }

// locateRunStore returns the store of the run to which a pipeline belongs. If create is set, this node's own store is
// created if necessary.
func (s *Service) locateRunStore(pipeline string, create bool) storeLocation {
	if s.cfg.OfRun {
		return storeLocation{node: s.dirStore.owner(create)} // dirStore manages the store in Config.Dir, which one node owns at a time
	}
	state := s.cfg.Ledger.State()
	p, _ := state.Pipeline(pipeline)
	return s.locateDirectory(state, p.Owner)
}

// locateDirectory returns the directory store of a node, or the zero location if it has no data directory.
func (s *Service) locateDirectory(state *consensus.State, id topology.NodeID) storeLocation {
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
	state := s.cfg.Ledger.State()
	cached := s.sourceReaders.Load()
	if cached == nil || cached.logIndex != state.Index {
		cached = s.buildSourceIndex(state)
		s.sourceReaders.Store(cached)
	}
	to := s.locateDirectory(state, cached.readers[source])
	if to.node == s.cfg.Self {
		to.node = s.dirStore.owner(create)
	}
	return to
}

// sourceIndex maps each source ID to the node that reads it. It omits nodes whose release cannot store a journal.
type sourceIndex struct {
	logIndex uint64 // the Raft index of the state that readers reflects; a pointer to the state would keep its job backlog in memory
	readers  map[uint64]topology.NodeID
}

func (s *Service) buildSourceIndex(state *consensus.State) *sourceIndex {
	predatesJournal := make(map[topology.NodeID]bool)
	for _, n := range state.Roster {
		predatesJournal[n.ID] = s.cfg.Older(n.ID) // Older reports whether the node's release has no journal
	}
	readers := make(map[uint64]topology.NodeID)
	for _, p := range state.Pipelines {
		for _, c := range p.Claims {
			if !predatesJournal[c.Holder] {
				readers[stream.SourceID(p.Name, c.Role, c.Partition)] = c.Holder
			}
		}
	}
	return &sourceIndex{state.Index, readers}
}
