package cachestore

import (
	"slices"

	"weir/consensus"
	"weir/stream"
	"weir/topology"
)

// This file says which node has which store.

// place is a store on a node. Without a node it is none.
type place struct {
	node  topology.NodeID
	store storeKind
}

// storeKind tells the stores of a node apart.
type storeKind byte

const (
	storeDirectory storeKind = iota
	storeShard
)

// scope returns what tells the entries of a pipeline from those of others. The store of a run has only one pipeline, whose name may change.
func (s *Service) scope(pipeline string) string {
	p, _ := s.cfg.Ledger.State().Pipeline(pipeline)
	if s.cfg.OfRun || p.Owner != "" {
		return ""
	}
	return pipeline
}

func roleName(scope, role string) string { return scope + "/" + role }

// runStore returns the store of the run that a pipeline belongs to.
func (s *Service) runStore(pipeline string, create bool) place {
	if s.cfg.OfRun {
		return place{node: s.dir.holder(create)}
	}
	state := s.cfg.Ledger.State()
	p, _ := state.Pipeline(pipeline)
	return s.directoryOf(state, p.Owner)
}

func (s *Service) directoryOf(state *consensus.State, id topology.NodeID) place {
	n, _ := state.Node(id)
	if !n.Disk && !slices.Contains(n.Tags, topology.TagKeeps) {
		return place{}
	}
	return place{node: id}
}

// journalStore returns the store that has the journal of a source. On standing nodes, that is with the node that reads the source.
func (s *Service) journalStore(pipeline string, source uint64, create bool) place {
	if s.scope(pipeline) == "" {
		return s.runStore(pipeline, create)
	}
	state := s.cfg.Ledger.State()
	known := s.sources.Load()
	if known == nil || known.index != state.Index {
		known = s.sourcesOf(state)
		s.sources.Store(known)
	}
	to := s.directoryOf(state, known.readers[source])
	if to.node == s.cfg.Self {
		to.node = s.dir.holder(create)
	}
	return to
}

// sources has the nodes that read the sources of a State, as far as they can keep a journal.
type sources struct {
	index   uint64 // It names the State, which would keep an old backlog alive.
	readers map[uint64]topology.NodeID
}

func (s *Service) sourcesOf(state *consensus.State) *sources {
	older := make(map[topology.NodeID]bool)
	for _, n := range state.Roster {
		older[n.ID] = s.cfg.Older(n.ID)
	}
	readers := make(map[uint64]topology.NodeID)
	for _, p := range state.Pipelines {
		for _, c := range p.Claims {
			if !older[c.Holder] {
				readers[stream.SourceID(p.Name, c.Role, c.Partition)] = c.Holder
			}
		}
	}
	return &sources{state.Index, readers}
}
