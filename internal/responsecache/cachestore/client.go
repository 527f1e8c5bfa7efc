package cachestore

import (
	"bufio"
	"context"
	"errors"
	"sync"
	"time"

	"weir/internal/base/wait"
)

// errStreamClosed means that a request may or may not have taken effect. All requests are safe to repeat.
var errStreamClosed = errors.New("the stream to the response store has ended")

// storeClient is the client end of a stream to the node that owns a store of cached responses or output journals. Log
// and error messages call that the "store of answers". All roles on a node share the client. It multiplexes concurrent
// requests, and matches replies to them by ID.
//
// A lookup that misses the cache locks its key for the caller. Other lookups of that key wait until the caller has
// stored the response or released the lock, so that two callers do not compute the same response.
type storeClient struct {
	outgoing *sendQueue
	ctx      context.Context // done when the stream ends
	cancel   context.CancelFunc

	mu     sync.Mutex // protects the fields below
	lastID uint64
	calls  map[uint64]*pendingCall
}

// pendingCall is a request that is waiting for its reply.
type pendingCall struct {
	reply     chan message // capacity 1; nil once the caller has abandoned the call
	lookupKey []byte       // for an opLookup, the key that a cache miss locks
}

// clientFor returns the client for a store, and creates one if necessary. A new client queues requests while it dials.
func (s *Service) clientFor(location storeLocation) *storeClient {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.clients[location]
	if c != nil && c.ctx.Err() == nil {
		return c
	}
	c = &storeClient{outgoing: newSendQueue(), calls: make(map[uint64]*pendingCall)}
	c.ctx, c.cancel = context.WithCancel(s.ctx)
	s.clients[location] = c
	s.spawnLocked(func() {
		err := s.runClient(c, location)
		s.cfg.Log.Debug("link to a response store ended", "peer", location.node, "err", err)
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.clients[location] == c {
			delete(s.clients, location)
		}
	})
	return c
}

// runClient dials the store, and then delivers replies until the stream fails or the peer stops sending heartbeats.
func (s *Service) runClient(c *storeClient, location storeLocation) error {
	var group sync.WaitGroup
	defer group.Wait()
	defer c.cancel()
	group.Go(func() { // stopped by c.cancel
		defer c.cancel()
		_ = s.cfg.Beat(c.ctx, location.node) // Beat exchanges heartbeats with the store's node, and returns when they stop
	})
	conn, err := s.cfg.Dial(c.ctx, location.node)
	if err != nil {
		return err
	}
	context.AfterFunc(c.ctx, func() { conn.Close() })
	_, err = conn.Write([]byte{wireVersion, byte(location.kind)})
	if err != nil {
		return err
	}
	group.Go(func() { // stopped by c.cancel
		defer c.cancel()
		c.outgoing.writeLoop(c.ctx.Done(), conn)
	})
	r := bufio.NewReader(conn)
	for {
		m, err := readMessage(r)
		if err != nil {
			return err
		}
		c.deliverReply(m)
	}
}

// deliverReply passes a reply to its caller. A cache miss grants a lock on the key, so if the caller has abandoned such
// a lookup, deliverReply releases the lock in its place.
func (c *storeClient) deliverReply(m message) {
	c.mu.Lock()
	defer c.mu.Unlock()
	call := c.calls[m.id]
	delete(c.calls, m.id)
	switch {
	case call == nil:
	case call.reply != nil:
		call.reply <- m
	case call.lookupKey != nil && m.op == opNotFound:
		c.outgoing.send(message{op: opUnlock, key: call.lookupKey})
	}
}

// rerouteCheckInterval is how often a waiting request checks whether its store has moved to another node.
const rerouteCheckInterval = 100 * time.Millisecond

// roundTrip sends a request and waits for its reply. It abandons the request when ctx is done, or when stillOwner
// reports that the node at the other end no longer owns the store.
func (c *storeClient) roundTrip(ctx context.Context, m message, stillOwner func() bool) (message, error) {
	reply := make(chan message, 1)
	call := &pendingCall{reply: reply}
	if m.op == opLookup {
		call.lookupKey = m.key
	}
	c.mu.Lock()
	c.lastID++
	m.id = c.lastID
	c.calls[m.id] = call
	c.mu.Unlock()
	c.outgoing.send(m)
	ticker := time.NewTicker(rerouteCheckInterval)
	defer ticker.Stop()
	for {
		select {
		case r := <-reply:
			return r, nil
		case <-c.ctx.Done():
			return message{}, errStreamClosed
		case <-ticker.C:
			if stillOwner() {
				continue
			}
		case <-ctx.Done():
		}
		if c.abandon(call) {
			return <-reply, nil
		}
		return message{}, errStreamClosed
	}
}

// abandon stops waiting for a call. It returns true if the reply has already arrived.
func (c *storeClient) abandon(call *pendingCall) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	replied := len(call.reply) > 0
	call.reply = nil
	return replied
}

// sendWithRetry sends a request to the store that locateStore returns, and retries until it has a reply or ctx is done.
// It also waits while locateStore returns no store. A long wait for the response cache is logged as a warning.
func (s *Service) sendWithRetry(ctx context.Context, locateStore func() storeLocation, m message) (message, error) {
	backoff := wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}
	for startedAt := time.Now(); ; {
		if m.op.needsCache() && time.Since(startedAt) > waitWarningDelay {
			s.warnWaiting()
		}
		location := locateStore()
		if location.node != "" {
			reply, err := s.clientFor(location).roundTrip(ctx, m, func() bool { return locateStore() == location })
			if err == nil {
				return reply, nil
			}
		}
		err := wait.Sleep(ctx, backoff.Next())
		if err != nil {
			return message{}, err
		}
	}
}

// waitWarningDelay is how long a role may wait for its response cache before a warning is logged. waitWarningInterval
// is how often the warning is repeated.
const (
	waitWarningDelay    = 15 * time.Second
	waitWarningInterval = time.Minute
)

func (s *Service) warnWaiting() {
	s.mu.Lock()
	due := time.Since(s.waitWarnedAt) > waitWarningInterval
	if due {
		s.waitWarnedAt = time.Now()
	}
	s.mu.Unlock()
	if !due {
		return
	}
	owner := cacheShard(s.cfg.Ledger.State()).Owner.Node // cfg.Ledger is the Raft log
	if owner == "" {
		s.cfg.Log.Warn("calls wait, since no node with the stored responses can be reached")
		return
	}
	s.cfg.Log.Warn("calls wait for the node with the stored responses: start it, or discard them with weir cluster evict", "peer", owner)
}

// unlockKey releases the lock on a cache key. It notifies all connected stores, and only the one that granted the lock
// reacts.
func (s *Service) unlockKey(key []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.clients {
		c.outgoing.send(message{op: opUnlock, key: key})
	}
}
