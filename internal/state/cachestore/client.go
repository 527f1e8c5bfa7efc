package cachestore

import (
	"bufio"
	"context"
	"errors"
	"slices"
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

// pendingCall is one or more requests with consecutive IDs, whose caller waits for the reply to the last one.
type pendingCall struct {
	requests []message
	// replies is parallel to requests, with the zero message where no reply has arrived. It is nil once the caller has
	// stopped waiting. Protected by storeClient.mu.
	replies []message
	done    chan struct{} // closed when the last request has its reply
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

// deliverReply passes a reply to its caller.
func (c *storeClient) deliverReply(m message) {
	c.mu.Lock()
	defer c.mu.Unlock()
	call := c.calls[m.id]
	delete(c.calls, m.id)
	if call == nil {
		return
	}
	i := int(m.id - call.requests[0].id)
	if call.replies == nil {
		c.discardReply(call.requests[i], m)
		return
	}
	call.replies[i] = m
	if i == len(call.requests)-1 {
		close(call.done)
	}
}

// discardReply disposes of a reply that no caller will see. A cache miss has granted a lock, which must be released.
func (c *storeClient) discardReply(request, reply message) {
	if request.op == opLookup && reply.op == opNotFound {
		c.outgoing.send(message{op: opUnlock, key: request.key})
	}
}

// rerouteCheckInterval is how often a waiting request checks whether its store has moved to another node.
const rerouteCheckInterval = 100 * time.Millisecond

// roundTrip sends requests, and returns their replies as soon as the last request has one. It abandons them all when ctx
// is done, or when stillOwner reports that the node at the other end no longer owns the store.
func (c *storeClient) roundTrip(ctx context.Context, requests []message, stillOwner func() bool) ([]message, error) {
	call := &pendingCall{requests: slices.Clone(requests), replies: make([]message, len(requests)), done: make(chan struct{})}
	c.mu.Lock()
	for i := range call.requests {
		c.lastID++
		call.requests[i].id = c.lastID
		c.calls[c.lastID] = call
	}
	c.mu.Unlock()
	c.outgoing.send(call.requests...)
	ticker := time.NewTicker(rerouteCheckInterval)
	defer ticker.Stop()
	for {
		select {
		case <-call.done:
		case <-c.ctx.Done():
			return nil, errStreamClosed
		case <-ticker.C:
			if stillOwner() {
				continue
			}
		case <-ctx.Done():
		}
		return c.takeReplies(call)
	}
}

// takeReplies stops waiting for a call. It fails, and discards the other replies, if the last request has none.
func (c *storeClient) takeReplies(call *pendingCall) ([]message, error) {
	c.mu.Lock()
	replies := call.replies
	call.replies = nil
	c.mu.Unlock()
	if replies[len(replies)-1].op != 0 {
		return replies, nil
	}
	for i, reply := range replies {
		c.discardReply(call.requests[i], reply)
	}
	return nil, errStreamClosed
}

// sendWithRetry sends a request to the store that locateStore returns, and retries until it has a reply or ctx is done.
// It also waits while locateStore returns no store. A long wait for the response cache is logged as a warning.
func (s *Service) sendWithRetry(ctx context.Context, locateStore func() storeLocation, m message) (message, error) {
	replies, err := s.sendGroupWithRetry(ctx, locateStore, []message{m})
	if err != nil {
		return message{}, err
	}
	return replies[0], nil
}

// sendGroupWithRetry is sendWithRetry for one or more requests of the same kind. Only the last is sure to have a reply.
func (s *Service) sendGroupWithRetry(ctx context.Context, locateStore func() storeLocation, requests []message) ([]message, error) {
	backoff := wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}
	for startedAt := time.Now(); ; {
		if requests[0].op.needsCache() && time.Since(startedAt) > waitWarningDelay {
			s.warnWaiting()
		}
		location := locateStore()
		if location.node != "" {
			replies, err := s.clientFor(location).roundTrip(ctx, requests, func() bool { return locateStore() == location })
			if err == nil {
				return replies, nil
			}
		}
		err := wait.Sleep(ctx, backoff.Next())
		if err != nil {
			return nil, err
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
	owner := cacheShard(s.cfg.ClusterLog.State()).Owner.Node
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
