package cachestore

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"weir/internal/base/varint"
	"weir/internal/base/wait"
	"weir/internal/responsecache"
	"weir/internal/state/store"
)

const (
	// journalWait is how long a request waits for its store: enough for a node to be found dead, and for another one to open it.
	journalWait = 5 * time.Second
	// skipFor is how long Find does without a store that has let it wait in vain, unless a piece gets through.
	skipFor = time.Minute
	// addingBytesMax is the most that the pieces on their way from a node may have. Each counts with pieceBytes more, for its goroutine.
	addingBytesMax = 2 * answer.MaxResponseBytes
	pieceBytes     = 8 << 10
)

// journal implements responsecache.Journal.
type journal struct {
	service  *Service
	pipeline string
	scope    string
	role     []byte // It has the role's name and digest.

	mu      sync.Mutex
	pending map[answer.Record][]*pending
	skipped map[uint64]time.Time // By source, Find does not ask before that time.
}

// pending is a piece that is on its way.
type pending struct {
	piece answer.Piece
	done  chan struct{}
}

// Journal returns the journal of a role, or nil if no node can keep one. digest tells the versions of the role apart. The pipeline must be
// in the State.
func (s *Service) Journal(pipeline, role string, digest [16]byte) answer.Journal {
	scope := s.scope(pipeline)
	kept := s.cfg.OfRun || s.runStore(pipeline, false).node != ""
	if scope != "" {
		kept = slices.ContainsFunc(s.cfg.Ledger.State().Roster, hasDisk)
	}
	if !kept {
		return nil
	}
	return &journal{
		service: s, pipeline: pipeline, scope: scope, role: varint.AppendBytes(digest[:], role),
		pending: make(map[answer.Record][]*pending), skipped: make(map[uint64]time.Time),
	}
}

// Passed removes the pieces of a source before record next of a generation, and those of its other generations. It does not wait.
func (s *Service) Passed(pipeline string, source, gen, next uint64) {
	scope := s.scope(pipeline)
	all := journalKey(scope, source)
	s.drop(func() place { return s.journalStore(pipeline, source, false) },
		message{op: opDrop, key: all, value: journalKey(scope, source, gen, next)},
		message{op: opDrop, key: store.PrefixEnd(journalKey(scope, source, gen)), value: store.PrefixEnd(all)})
}

// Removed removes the pieces that this node has of a standing pipeline. It does not wait.
func (s *Service) Removed(pipeline string) {
	all := journalKey(pipeline)
	s.drop(func() place { return place{node: s.dir.holder(false)} }, message{op: opDrop, key: all, value: store.PrefixEnd(all)})
}

func (s *Service) drop(route func() place, requests ...message) {
	if route().node == "" {
		return
	}
	s.spawn(func() {
		ctx, cancel := context.WithTimeout(s.life, journalWait)
		defer cancel()
		for _, m := range requests {
			_, _ = s.ask(ctx, route, m) // The next checkpoint removes what stays.
		}
	})
}

func (j *journal) key(r answer.Record) []byte {
	return append(journalKey(j.scope, r.Source, r.Gen, r.Seq, r.Path, r.Sum), j.role...)
}

func (j *journal) Find(ctx context.Context, r answer.Record) []answer.Piece {
	var pieces []answer.Piece
	j.mu.Lock()
	for _, p := range j.pending[r] {
		pieces = append(pieces, p.piece)
	}
	skipped := time.Now().Before(j.skipped[r.Source])
	j.mu.Unlock()
	if !skipped {
		pieces = append(j.findStored(ctx, r), pieces...)
	}
	slices.SortStableFunc(pieces, func(a, b answer.Piece) int { return cmp.Compare(a.First, b.First) })
	return pieces
}

func (j *journal) findStored(ctx context.Context, r answer.Record) []answer.Piece {
	s := j.service
	route := func() place { return s.journalStore(j.pipeline, r.Source, false) }
	if route().node == "" && !(s.cfg.OfRun && s.dir.exists()) {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, journalWait)
	defer cancel()
	reply, err := s.ask(limited, route, message{op: opFind, key: j.key(r)})
	if err != nil && ctx.Err() == nil {
		j.mu.Lock()
		j.skipped[r.Source] = time.Now().Add(skipFor)
		j.mu.Unlock()
	}
	return parsePieces(reply.value)
}

func (j *journal) Add(r answer.Record, piece answer.Piece) {
	s := j.service
	route := func() place { return s.journalStore(j.pipeline, r.Source, true) }
	if len(piece.Outputs) > answer.MaxResponseBytes || !s.cfg.OfRun && route().node == "" {
		return
	}
	size := int64(len(piece.Outputs) + pieceBytes)
	p := &pending{piece: piece, done: make(chan struct{})}
	j.mu.Lock()
	j.pending[r] = append(j.pending[r], p)
	j.mu.Unlock()
	finish := func(stored bool) {
		s.adding.Add(-size)
		j.finish(r, p, stored)
	}
	send := func() {
		key := binary.BigEndian.AppendUint32(j.key(r), uint32(piece.First))
		key = binary.BigEndian.AppendUint32(key, uint32(piece.Lines))
		ctx, cancel := context.WithTimeout(s.life, journalWait)
		defer cancel()
		_, err := s.ask(ctx, route, message{op: opAdd, key: key, value: appendPiece(nil, piece)})
		finish(err == nil)
	}
	if s.adding.Add(size) > addingBytesMax || !s.spawn(send) {
		finish(false)
	}
}

func (j *journal) finish(r answer.Record, p *pending, stored bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.pending[r] = slices.DeleteFunc(j.pending[r], func(other *pending) bool { return other == p })
	if len(j.pending[r]) == 0 {
		delete(j.pending, r)
	}
	if stored {
		delete(j.skipped, r.Source)
	}
	close(p.done)
}

func (j *journal) Flush(ctx context.Context) error {
	var all []*pending
	j.mu.Lock()
	for _, some := range j.pending {
		all = append(all, some...)
	}
	j.mu.Unlock()
	for _, p := range all {
		err := wait.For(ctx, p.done)
		if err != nil {
			return err
		}
	}
	return nil
}
