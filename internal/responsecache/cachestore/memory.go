package cachestore

import (
	"context"
	"slices"
	"time"

	"weir/internal/responsecache"
	"weir/topology"
)

// memory implements responsecache.Memory.
type memory struct {
	service *Service
	route   func() place
	role    string
	decider [deciderBytes]byte
	maxAge  time.Duration
}

// Memory returns the remembered answers of a role, or nil if its pipeline has no place for them. Standing nodes need a data directory
// among them, and none may run an older release. decider is a digest of what decides an answer beside its line.
// Answers expire at maxAge, unless that is 0. The pipeline must be in the State.
func (s *Service) Memory(pipeline, role string, decider [16]byte, maxAge time.Duration) responsecache.Memory {
	route := s.memoryRoute(pipeline)
	if route == nil {
		return nil
	}
	return &memory{service: s, route: route, role: roleName(s.scope(pipeline), role), decider: decider, maxAge: maxAge}
}

func (s *Service) memoryRoute(pipeline string) func() place {
	roster := s.cfg.Ledger.State().Roster
	older := func(n topology.Node) bool { return s.cfg.Older(n.ID) }
	switch standing := s.scope(pipeline) != ""; {
	case standing && slices.ContainsFunc(roster, hasDisk) && !slices.ContainsFunc(roster, older):
		return s.shard.place
	case !standing && (s.cfg.OfRun || s.runStore(pipeline, false).node != ""):
		return func() place { return s.runStore(pipeline, true) }
	}
	return nil
}

func hasDisk(n topology.Node) bool {
	return n.Disk
}

// Forget removes the remembered answers of a role, and those of the deciders, which it may have used under another name.
func (s *Service) Forget(ctx context.Context, pipeline, role string, deciders ...[16]byte) error {
	route := s.memoryRoute(pipeline)
	if s.scope(pipeline) != "" {
		route = s.shard.place
	}
	if route == nil || s.scope(pipeline) != "" && s.cfg.Ledger.State().Answers == nil {
		return nil
	}
	_, err := s.ask(ctx, route, message{op: opForget, role: roleName(s.scope(pipeline), role), value: concat(deciders)})
	return err
}

func (m *memory) request(o op, key responsecache.Key) message {
	return message{op: o, role: m.role, maxAge: m.maxAge, key: slices.Concat(m.decider[:], key[:])}
}

func (m *memory) Recall(ctx context.Context, key responsecache.Key) ([]byte, bool, error) {
	reply, err := m.service.ask(ctx, m.route, m.request(opRecall, key))
	return reply.value, reply.op == opFound, err
}

func (m *memory) Store(ctx context.Context, key responsecache.Key, text []byte) ([]byte, error) {
	if len(text) > responsecache.MaxResponseBytes {
		m.Release(key)
		return nil, responsecache.ErrTooLarge
	}
	request := m.request(opStore, key)
	request.value = text
	reply, err := m.service.ask(ctx, m.route, request)
	switch {
	case err != nil:
		m.Release(key)
		return nil, err
	case reply.op == opFound:
		return reply.value, nil
	}
	return text, nil
}

func (m *memory) Release(key responsecache.Key) { m.service.release(m.request(opRelease, key).key) }
