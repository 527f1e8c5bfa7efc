package cachestore

import (
	"context"
	"slices"
	"sync"
	"time"

	"weir/internal/base/gctune"
	"weir/internal/base/wait"
	"weir/internal/responsecache"
	"weir/internal/state/store"
)

// stalledAfter is how long a commit may take before no further call begins. It then waits for room on a disk, or for a copy.
const stalledAfter = 50 * time.Millisecond

// keeper serves one store. The goroutines of its sessions read, and the one in run writes.
type keeper struct {
	store store.Store
	some  chan struct{}   // a flag: writes is not empty
	life  context.Context // It ends with the first error of the store, which is its cause.
	end   context.CancelCauseFunc

	mu         sync.Mutex
	holds      map[string]*hold
	writes     []request                // These wait for the next commit.
	committing time.Time                // The commit that is under way has begun then. It is zero if there is none.
	stalled    []request                // These recalls have found nothing, and get their reply after that commit.
	noted      map[string]time.Duration // It has the entries of tableRoles that this keeper has written.
}

// request is a message, with the session that gets its reply.
type request struct {
	message
	from *session
}

func (r request) reply(value []byte, found bool) {
	m := message{op: opNone, id: r.id}
	if found {
		m.op = opFound
		m.value = value
	}
	r.from.out.send(m)
}

// hold says that an answer is being made or stored.
type hold struct {
	owner   *session // It is nil once the answer has arrived.
	waiters []request
}

// newKeeper makes a keeper that ends with ctx.
func newKeeper(ctx context.Context, s store.Store) *keeper {
	k := &keeper{store: s, some: make(chan struct{}, 1), holds: make(map[string]*hold), noted: make(map[string]time.Duration)}
	k.life, k.end = context.WithCancelCause(ctx)
	k.check(checkFormat(s))
	gctune.LimitHeapGrowth() // The cache of the store will be most of the heap.
	return k
}

// check ends the keeper if err is not nil, and with it all its sessions. It reports whether all is well.
func (k *keeper) check(err error) bool {
	if err != nil {
		k.end(err)
	}
	return err == nil
}

func (k *keeper) handle(r request) {
	switch r.op {
	case opRecall:
		k.recall(r)
	case opRelease:
		k.release(r.from, string(r.key))
	case opFind:
		k.find(r)
	default:
		k.mu.Lock()
		if r.op == opStore {
			k.holdLocked(string(r.key)).owner = nil
			k.noteLocked(r.message)
		}
		k.writes = append(k.writes, r)
		k.mu.Unlock()
		wait.Notify(k.some)
	}
}

func (k *keeper) holdLocked(key string) *hold {
	if k.holds[key] == nil {
		k.holds[key] = new(hold)
	}
	return k.holds[key]
}

// recall takes the hold before it reads, so that no answer can arrive between a miss and the hold.
func (k *keeper) recall(r request) {
	if !k.acquire(r) {
		return
	}
	text, found, err := k.lookUp(r.message)
	if !k.check(err) {
		return
	}
	if found {
		r.reply(text, true)
		k.release(r.from, string(r.key))
		return
	}
	k.mu.Lock()
	stalled := !k.committing.IsZero() && time.Since(k.committing) > stalledAfter
	if stalled {
		k.stalled = append(k.stalled, r)
	}
	k.mu.Unlock()
	if !stalled {
		r.reply(nil, false)
	}
}

// acquire reports whether a recall has got the hold. If not, the end of the present hold repeats the recall.
func (k *keeper) acquire(r request) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if r.from.ended {
		return false
	}
	k.noteLocked(r.message)
	h := k.holds[string(r.key)]
	if h != nil {
		h.waiters = append(h.waiters, r)
		return false
	}
	k.holds[string(r.key)] = &hold{owner: r.from}
	return true
}

// noteLocked has the next commit say that a role uses a decider, even if all its answers are from a role of another name.
func (k *keeper) noteLocked(m message) {
	key := string(m.key[:deciderBytes]) + m.role
	maxAge, noted := k.noted[key]
	if !noted || maxAge != m.maxAge {
		k.noted[key] = m.maxAge
		k.writes = append(k.writes, request{message: message{op: opRecall, maxAge: m.maxAge, role: m.role, key: m.key}})
		wait.Notify(k.some)
	}
}

func (k *keeper) lookUp(m message) (text []byte, found bool, err error) {
	value, found, err := k.store.Get(tableAnswers.key(m.key))
	if !found {
		return nil, false, err
	}
	text, found = unstamp(value, time.Now(), m.maxAge)
	return text, found, nil
}

// release ends a hold, if it is that owner's.
func (k *keeper) release(owner *session, key string) {
	k.mu.Lock()
	h := k.holds[key]
	owned := h != nil && h.owner == owner
	if owned {
		delete(k.holds, key)
	}
	k.mu.Unlock()
	if owned {
		for _, r := range h.waiters {
			k.recall(r)
		}
	}
}

// holding reports whether some answer is being made or stored.
func (k *keeper) holding() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.holds) > 0
}

// leave ends the holds of a session that has ended.
func (k *keeper) leave(s *session) {
	var keys []string
	k.mu.Lock()
	s.ended = true
	for key, h := range k.holds {
		h.waiters = slices.DeleteFunc(h.waiters, func(r request) bool { return r.from == s })
		if h.owner == s {
			keys = append(keys, key)
		}
	}
	k.mu.Unlock()
	for _, key := range keys {
		k.release(s, key)
	}
}

func (k *keeper) find(r request) {
	var pieces []byte
	from := tableJournal.key(r.key)
	err := k.store.Scan(from, store.PrefixEnd(from), func(_, piece []byte) bool {
		if len(pieces)+len(piece) <= responsecache.MaxResponseBytes {
			pieces = append(pieces, piece...)
		}
		return true
	})
	if k.check(err) {
		r.reply(pieces, len(pieces) > 0)
	}
}
