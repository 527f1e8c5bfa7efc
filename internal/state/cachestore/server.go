package cachestore

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	"weir/internal/base/gctune"
	"weir/internal/base/wait"
	"weir/internal/responsecache"
	"weir/internal/state/store"
)

// commitStallThreshold is how long a commit may take before replies to cache misses are delayed. A miss makes the client
// call its program or endpoint, and no such call should start while its response cannot be stored. A commit this slow
// is probably waiting for disk space or for a replica.
const commitStallThreshold = 50 * time.Millisecond

// storeServer serves the requests of all nodes for one store of cached responses and output journals. Each client
// connection is a session. Reads run on the goroutine of the requesting session. Writes are queued, and a separate
// goroutine commits them in batches.
//
// The server also ensures that identical lines cause only one expensive call across the cluster:
//
//  1. A lookup that misses gives its session a lock on the key.
//  2. Other lookups of that key wait while the lock's owner makes the call.
//  3. The lock is released when the response is committed, the owner unlocks it, or the session ends. The waiting
//     lookups then run again.
type storeServer struct {
	store        store.Store
	writeQueued  chan struct{}   // signals that writes is not empty
	ctx          context.Context // done at the store's first error, which is its cause
	cancel       context.CancelCauseFunc
	aliases      map[Namespace]Namespace // Catalog.Aliases; immutable, and nil for a shard
	storedKeys   keyFilter
	storedChunks journalBound // unknown for a shard

	mu              sync.Mutex // protects the fields below
	keyLocks        map[cacheKey]*keyLock
	writes          []request // queued for the next commit
	commitStartedAt time.Time // zero if no commit is in progress
	delayedMisses   []request // lookups that missed, and get their reply after the current commit
	// Each cache key starts with a fingerprint, a digest of a role's definition and files. A role entry in the store says
	// that a role uses a fingerprint, so that expiry and deletion can find the role's responses. writtenRoleEntries maps the
	// entries that this server has written, by fingerprint and role, to the age at which their responses expire.
	writtenRoleEntries map[roleEntry]time.Duration
}

type roleEntry struct {
	role        string
	fingerprint Namespace
}

// request is a message together with the session that receives its reply.
type request struct {
	message
	session *session
	// overwrites is set for an opStore whose session has held the key's lock since a miss. No other response can have
	// been stored meanwhile, so the key is not read again. A response that the lookup has rejected is thereby replaced.
	overwrites bool
}

func (r request) reply(value []byte, found bool) {
	m := message{op: opNotFound, id: r.id}
	if found {
		m.op = opFound
		m.value = value
	}
	r.session.outgoing.send(m)
}

// keyLock marks a cache key whose response is being computed or stored.
type keyLock struct {
	owner     *session // nil once the response has arrived and awaits its commit
	waiters   []request
	hasMissed bool // the lookup that acquired the lock has found no response, or a rejected one
}

// newStoreServer returns a server for st that stops when ctx is done.
func newStoreServer(ctx context.Context, st store.Store) *storeServer {
	s := &storeServer{store: st, writeQueued: make(chan struct{}, 1), keyLocks: make(map[cacheKey]*keyLock), writtenRoleEntries: make(map[roleEntry]time.Duration)}
	s.ctx, s.cancel = context.WithCancelCause(ctx)
	if s.stopOnError(checkFormat(st)) {
		s.stopOnError(s.markUntypedNamespaces())
	}
	gctune.LimitHeapGrowth() // the store's block cache will be most of the heap
	return s
}

// stopOnError stops the server and all its sessions if err is not nil. It reports whether err is nil.
func (s *storeServer) stopOnError(err error) bool {
	if err != nil {
		s.cancel(err)
	}
	return err == nil
}

func (s *storeServer) handle(r request) {
	s.resolveAlias(&r.message)
	switch r.op {
	case opLookup:
		s.handleLookup(r)
	case opUnlock:
		s.unlockKey(r.session, cacheKey(r.key))
	case opFindChunks:
		s.handleFindChunks(r)
	default:
		s.mu.Lock()
		if r.op == opStore {
			lock := s.ensureKeyLockLocked(cacheKey(r.key))
			r.overwrites = lock.hasMissed && lock.owner == r.session
			lock.owner = nil // keep the key locked until the commit, even if the session ends
			s.trackRoleLocked(r.message)
		}
		s.writes = append(s.writes, r)
		s.mu.Unlock()
		wait.Notify(s.writeQueued)
	}
}

func (s *storeServer) ensureKeyLockLocked(key cacheKey) *keyLock {
	lock := s.keyLocks[key]
	if lock == nil {
		lock = new(keyLock)
		s.keyLocks[key] = lock
	}
	return lock
}

// handleLookup serves an opLookup. It locks the key before it reads, so that no response can be stored between a miss
// and the lock.
func (s *storeServer) handleLookup(r request) {
	if r.asksIfUntyped() {
		s.replyIfUntyped(r)
		return
	}
	lock := s.tryLockKey(r)
	if lock == nil {
		return
	}
	text, found, err := s.readResponse(r.message)
	if err == nil && !found && r.familyName() != "" {
		text, found, err = readFromFamily(s.store, r.message)
	}
	if !s.stopOnError(err) {
		return
	}
	if found && (len(r.value) == 0 || !bytes.Equal(r.value, responseDigest(text))) {
		r.reply(text, true)
		s.unlockKey(r.session, cacheKey(r.key))
		return
	}
	s.mu.Lock()
	lock.hasMissed = true
	stalled := !s.commitStartedAt.IsZero() && time.Since(s.commitStartedAt) > commitStallThreshold
	if stalled {
		s.delayedMisses = append(s.delayedMisses, r)
	}
	s.mu.Unlock()
	if !stalled {
		r.reply(nil, false)
	}
}

// tryLockKey acquires and returns the lock on the key of a lookup. If the key is already locked, it returns nil, and
// queues the lookup to run again when the lock is released.
func (s *storeServer) tryLockKey(r request) *keyLock {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.session.closed {
		return nil
	}
	s.trackRoleLocked(r.message)
	if family := r.familyName(); family != "" {
		s.trackRoleLocked(message{role: family, maxAge: r.maxAge, key: r.key})
	}
	lock := s.keyLocks[cacheKey(r.key)]
	if lock != nil {
		lock.waiters = append(lock.waiters, r)
		return nil
	}
	lock = &keyLock{owner: r.session}
	s.keyLocks[cacheKey(r.key)] = lock
	return lock
}

// trackRoleLocked queues a write that records the role's use of its fingerprint, the digest at the start of the key.
// Lookups do this too, because all of a role's responses may have been stored under another role name.
func (s *storeServer) trackRoleLocked(m message) {
	key := roleEntry{m.role, Namespace(m.key)}
	maxAge, known := s.writtenRoleEntries[key]
	if !known || maxAge != m.maxAge {
		s.writtenRoleEntries[key] = m.maxAge
		// In the write queue, an opLookup without a session means: write only the role entry.
		s.writes = append(s.writes, request{message: message{op: opLookup, maxAge: m.maxAge, role: m.role, key: m.key}})
		wait.Notify(s.writeQueued)
	}
}

func (s *storeServer) readResponse(m message) (text []byte, found bool, err error) {
	if s.storedKeys.excludes(s.store, m.key) {
		return nil, false, nil
	}
	value, found, err := s.store.Get(prefixResponses.key(m.key))
	if !found {
		return nil, false, err
	}
	text, found = decodeResponse(value, time.Now(), m.maxAge)
	return text, found, nil
}

// unlockKey releases the lock on key if owner holds it, and reruns the lookups that were waiting.
func (s *storeServer) unlockKey(owner *session, key cacheKey) {
	s.mu.Lock()
	lock := s.keyLocks[key]
	owned := lock != nil && lock.owner == owner
	if owned {
		delete(s.keyLocks, key)
	}
	s.mu.Unlock()
	if owned {
		for _, r := range lock.waiters {
			s.handleLookup(r)
		}
	}
}

// hasKeyLocks reports whether any response is being computed or stored.
func (s *storeServer) hasKeyLocks() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.keyLocks) > 0
}

// closeSession releases the key locks of a session that has ended, and discards its waiting lookups.
func (s *storeServer) closeSession(ses *session) {
	var keys []cacheKey
	s.mu.Lock()
	ses.closed = true
	for key, lock := range s.keyLocks {
		lock.waiters = slices.DeleteFunc(lock.waiters, func(r request) bool { return r.session == ses })
		if lock.owner == ses {
			keys = append(keys, key)
		}
	}
	s.mu.Unlock()
	for _, key := range keys {
		s.unlockKey(ses, key)
	}
}

// handleFindChunks looks up a record in the output journal, which stores its outputs in one or more chunks. It replies
// with the chunks whose keys start with r.key, as many as fit into a message.
func (s *storeServer) handleFindChunks(r request) {
	if s.storedChunks.excludes(r.key) {
		r.reply(nil, false)
		return
	}
	var chunks []byte
	from, found := prefixJournal.key(r.key), false
	err := s.store.Scan(from, store.PrefixEnd(from), func(_, chunk []byte) bool {
		found = true
		if bytes.Equal(r.value, onlyPresence) {
			return false
		}
		if len(chunks)+len(chunk) <= responsecache.MaxResponseBytes {
			chunks = append(chunks, chunk...)
		}
		return true
	})
	if s.stopOnError(err) {
		r.reply(chunks, found)
	}
}
