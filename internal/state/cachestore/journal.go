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
	// journalTimeout is how long a request waits for the key-value store that holds the journal. That is enough to detect
	// that the store's node has died, and for another node to open the store.
	journalTimeout = 5 * time.Second
	// unreachableSkipPeriod is how long Find skips a store after a timeout, unless a write succeeds in the meantime.
	unreachableSkipPeriod = time.Minute
	// maxPendingChunkBytes limits the chunks that a node has in flight. Each is charged chunkOverheadBytes extra for
	// its request, and for the goroutine that it may need.
	maxPendingChunkBytes = 2 * responsecache.MaxResponseBytes
	chunkOverheadBytes   = 8 << 10
	// chunkLinger is how long a chunk waits for others while an earlier write is in flight. It is a small part of the 100 ms
	// within which a chunk must be safe.
	chunkLinger = 2 * time.Millisecond
)

// outputJournal implements responsecache.Journal. It saves a slow role's outputs until their records are acked, so that a
// record that is delivered again after a crash does not repeat its calls. The unit is a chunk (responsecache.Piece): the
// outputs for some adjacent lines of a record.
//
// The chunks are in a key-value store. The node that has the store open is its owner, and other nodes send it requests.
// A single run, which is a pipeline that one CLI command starts and waits for, has a store of its own. Long-running
// pipelines use the store on the node that reads the record's source partition, and prefix their keys with their name.
//
// The journal is best effort. Add writes asynchronously and drops chunks under pressure, and Find treats an unreachable
// store as empty.
type outputJournal struct {
	service    *Service
	pipeline   string
	scope      string // key prefix: the pipeline's name, or "" in the store of a single run
	roleSuffix []byte // the end of each key: a hash that identifies the version of the role, and the role's name

	mu        sync.Mutex // protects the fields below
	pending   map[responsecache.Record][]*pendingChunk
	unsent    map[uint64][]*pendingChunk // by source ID, the pending chunks that no write has taken yet
	skipUntil map[uint64]time.Time       // by source ID, when Find may query the store again
}

// pendingChunk is a chunk that was added, but whose write has not finished.
type pendingChunk struct {
	record responsecache.Record
	chunk  responsecache.Piece
	done   chan struct{}
}

// size returns how much the chunk counts against maxPendingChunkBytes.
func (p *pendingChunk) size() int64 { return int64(len(p.chunk.Outputs) + chunkOverheadBytes) }

// Journal returns the output journal of a role, or nil if no node can store one. digest distinguishes versions of the
// role. The pipeline must exist in the cluster state.
func (s *Service) Journal(pipeline, role string, digest [16]byte) responsecache.Journal {
	scope := s.scope(pipeline)
	// A single run has a store if this node's data directory belongs to that run (cfg.OfRun), or else if the node that
	// started the run has one. The argument false, here and below, means that a missing store is not created.
	hasStore := s.cfg.OfRun || s.locateRunStore(pipeline, false).node != ""
	if scope != "" { // a long-running pipeline, for which any node with a disk will do
		hasStore = slices.ContainsFunc(s.cfg.ClusterLog.State().Roster, hasDisk)
	}
	if !hasStore {
		return nil
	}
	return &outputJournal{
		service: s, pipeline: pipeline, scope: scope, roleSuffix: varint.AppendBytes(digest[:], role),
		pending: make(map[responsecache.Record][]*pendingChunk), skipUntil: make(map[uint64]time.Time),
		unsent: make(map[uint64][]*pendingChunk),
	}
}

// Passed is called when a source's checkpoint has passed more records. It deletes the chunks that are no longer needed,
// in the background. next is the sequence number of the first unacked record of generation gen. The chunks before that
// record are deleted. Other generations are left alone, because the request may arrive after the next one has begun.
func (s *Service) Passed(pipeline string, source, gen, next uint64) {
	scope := s.scope(pipeline)
	s.deleteInBackground(func() storeLocation { return s.locateJournal(pipeline, source, false) },
		deleteChunks(journalKey(scope, source, gen), journalKey(scope, source, gen, next)))
}

// BeginGeneration deletes the chunks of a source's other generations. It waits for that, up to journalTimeout, so that it
// cannot delete those of a later one.
func (s *Service) BeginGeneration(ctx context.Context, pipeline string, source, gen uint64) {
	locate := func() storeLocation { return s.locateJournal(pipeline, source, false) }
	if locate().node == "" {
		return
	}
	scope := s.scope(pipeline)
	all, kept := journalKey(scope, source), journalKey(scope, source, gen)
	s.sendDeletes(ctx, locate, deleteChunks(all, kept), deleteChunks(store.PrefixEnd(kept), store.PrefixEnd(all)))
}

// deleteChunks returns the request that deletes the keys in [from, to).
func deleteChunks(from, to []byte) message { return message{op: opDeleteChunks, key: from, value: to} }

// Removed is called when a long-running pipeline has been removed. It deletes this node's chunks for that pipeline, in the
// background.
func (s *Service) Removed(pipeline string) {
	prefix := journalKey(pipeline)
	s.deleteInBackground(func() storeLocation { return storeLocation{node: s.dirStore.findOrBecomeOwner(false)} },
		deleteChunks(prefix, store.PrefixEnd(prefix)))
}

// deleteInBackground calls sendDeletes in a new goroutine, if there is a store.
func (s *Service) deleteInBackground(locate func() storeLocation, request message) {
	if locate().node != "" {
		s.spawn(func() { s.sendDeletes(s.ctx, locate, request) })
	}
}

// sendDeletes sends requests to the store that locate returns, and ignores failures.
func (s *Service) sendDeletes(ctx context.Context, locate func() storeLocation, requests ...message) {
	ctx, cancel := context.WithTimeout(ctx, journalTimeout)
	defer cancel()
	for _, m := range requests {
		_, _ = s.sendWithRetry(ctx, locate, m) // the next checkpoint or generation deletes whatever remains
	}
}

func (j *outputJournal) key(r responsecache.Record) []byte {
	return append(journalKey(j.scope, r.Source, r.Gen, r.Seq, r.Path, r.Sum), j.roleSuffix...)
}

// Find returns the stored chunks of a record together with those still in flight, ordered by first line.
func (j *outputJournal) Find(ctx context.Context, r responsecache.Record) []responsecache.Piece {
	var chunks []responsecache.Piece
	j.mu.Lock()
	for _, p := range j.pending[r] {
		chunks = append(chunks, p.chunk)
	}
	skipped := time.Now().Before(j.skipUntil[r.Source])
	j.mu.Unlock()
	if !skipped {
		switch replies, err := j.findStored(ctx, []responsecache.Record{r}, nil); {
		case len(replies) > 0:
			chunks = append(parseChunks(replies[0].value), chunks...)
		case err != nil && ctx.Err() == nil:
			j.mu.Lock()
			j.skipUntil[r.Source] = time.Now().Add(unreachableSkipPeriod)
			j.mu.Unlock()
		}
	}
	slices.SortStableFunc(chunks, func(a, b responsecache.Piece) int { return cmp.Compare(a.First, b.First) })
	return chunks
}

// Missing implements responsecache.GroupJournal.
func (j *outputJournal) Missing(ctx context.Context, records []responsecache.Record) map[responsecache.Record]bool {
	missing := make(map[responsecache.Record]bool, len(records))
	bySource := make(map[uint64][]responsecache.Record)
	j.mu.Lock()
	now := time.Now()
	for _, r := range records {
		if len(j.pending[r]) == 0 && !now.Before(j.skipUntil[r.Source]) {
			bySource[r.Source] = append(bySource[r.Source], r)
		}
	}
	j.mu.Unlock()
	for _, group := range bySource {
		replies, _ := j.findStored(ctx, group, onlyPresence) // Without replies, the caller uses Find for each record.
		for i, reply := range replies {
			missing[group[i]] = reply.op == opNotFound
		}
	}
	return missing
}

// findStored looks up records of one source in one round trip, with the given value in each request. It returns a reply for
// each, or none if no node has a store.
func (j *outputJournal) findStored(ctx context.Context, records []responsecache.Record, value []byte) ([]message, error) {
	s, source := j.service, records[0].Source
	locate := func() storeLocation { return s.locateJournal(j.pipeline, source, false) }
	// If no node owns a store, there is nothing to find. The exception is a store that exists in this run's directory. It
	// has no owner only while a node is taking it over, and the request waits for that.
	location := locate()
	if location.node == "" && !(s.cfg.OfRun && s.dirStore.exists()) {
		return nil, nil
	}
	mayBeStored := func(r responsecache.Record) bool { return !s.dirStore.lacksChunks(j.key(r)) }
	if location == (storeLocation{node: s.cfg.Self}) && !slices.ContainsFunc(records, mayBeStored) {
		return slices.Repeat([]message{{op: opNotFound}}, len(records)), nil
	}
	requests := make([]message, len(records))
	for i, r := range records {
		requests[i] = message{op: opFindChunks, key: j.key(r), value: value}
	}
	ctx, cancel := context.WithTimeout(ctx, journalTimeout)
	defer cancel()
	return s.sendGroupWithRetry(ctx, locate, requests)
}

// Add stores a chunk in the background, and creates the store if necessary. The chunks of a source that are added before
// its next write starts share that write.
func (j *outputJournal) Add(r responsecache.Record, chunk responsecache.Piece) {
	s := j.service
	if len(chunk.Outputs) > responsecache.MaxResponseBytes || !s.cfg.OfRun && s.locateJournal(j.pipeline, r.Source, true).node == "" {
		return
	}
	p := &pendingChunk{record: r, chunk: chunk, done: make(chan struct{})}
	if s.pendingChunkBytes.Add(p.size()) > maxPendingChunkBytes {
		s.pendingChunkBytes.Add(-p.size())
		return
	}
	j.mu.Lock()
	isBusy := len(j.pending) > 0
	j.pending[r] = append(j.pending[r], p)
	j.unsent[r.Source] = append(j.unsent[r.Source], p)
	isFirst := len(j.unsent[r.Source]) == 1
	j.mu.Unlock()
	if isFirst && !s.spawn(func() { j.writeChunks(r.Source, isBusy) }) {
		j.writeChunks(r.Source, false) // The service has stopped, so this fails immediately.
	}
}

// writeChunks sends the unsent chunks of a source in one round trip. If lingers is set, it first waits for more.
func (j *outputJournal) writeChunks(source uint64, lingers bool) {
	s := j.service
	if lingers {
		_ = wait.Sleep(s.ctx, chunkLinger) // The request below fails too.
	}
	j.mu.Lock()
	group := j.unsent[source]
	delete(j.unsent, source)
	j.mu.Unlock()
	requests := make([]message, len(group))
	for i, p := range group {
		key := binary.BigEndian.AppendUint32(j.key(p.record), uint32(p.chunk.First))
		key = binary.BigEndian.AppendUint32(key, uint32(p.chunk.Lines))
		requests[i] = message{op: opAddChunk, key: key, value: appendChunk(nil, p.chunk)}
	}
	ctx, cancel := context.WithTimeout(s.ctx, journalTimeout)
	defer cancel()
	locate := func() storeLocation { return s.locateJournal(j.pipeline, source, true) } // true: create a missing store
	// The server commits and replies in order, so the last reply covers all.
	_, err := s.sendGroupWithRetry(ctx, locate, requests)
	for _, p := range group {
		s.pendingChunkBytes.Add(-p.size())
		j.completeAdd(p.record, p, err == nil)
	}
}

// completeAdd removes a chunk from the pending set, whether or not it was stored.
func (j *outputJournal) completeAdd(r responsecache.Record, p *pendingChunk, stored bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.pending[r] = slices.DeleteFunc(j.pending[r], func(other *pendingChunk) bool { return other == p })
	if len(j.pending[r]) == 0 {
		delete(j.pending, r)
	}
	if stored {
		delete(j.skipUntil, r.Source)
	}
	close(p.done)
}

// Flush blocks until the writes of all chunks that were added so far have finished.
func (j *outputJournal) Flush(ctx context.Context) error {
	var all []*pendingChunk
	j.mu.Lock()
	for _, chunks := range j.pending {
		all = append(all, chunks...)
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
