package cachestore

import (
	"bufio"
	"context"
	"errors"
	"sync"
	"time"

	"weir/internal/base/wait"
)

// errLinkEnded says that a request may or may not have had its effect. Each can be repeated.
var errLinkEnded = errors.New("the stream to the store of answers has ended")

// link is the caller's end of a stream. All roles of a node share it.
type link struct {
	out  *outbox
	life context.Context // It ends with the stream.
	end  context.CancelFunc

	mu     sync.Mutex
	lastID uint64
	calls  map[uint64]*call
}

// call is a request that has no reply yet.
type call struct {
	reply chan message // It has length 1. It is nil once the caller has given up.
	holds []byte       // This is the key of a recall.
}

// linkTo returns the link to a place. A new one takes requests while it dials.
func (s *Service) linkTo(to place) *link {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.links[to]
	if l != nil && l.life.Err() == nil {
		return l
	}
	l = &link{out: newOutbox(), calls: make(map[uint64]*call)}
	l.life, l.end = context.WithCancel(s.life)
	s.links[to] = l
	s.spawnLocked(func() {
		err := s.runLink(l, to)
		s.cfg.Log.Debug("link to a store of answers ended", "peer", to.node, "err", err)
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.links[to] == l {
			delete(s.links, to)
		}
	})
	return l
}

func (s *Service) runLink(l *link, to place) error {
	var group sync.WaitGroup
	defer group.Wait()
	defer l.end()
	group.Go(func() { // ended by l.end
		defer l.end()
		_ = s.cfg.Beat(l.life, to.node) // Any end of the heartbeats ends the link.
	})
	conn, err := s.cfg.Dial(l.life, to.node)
	if err != nil {
		return err
	}
	context.AfterFunc(l.life, func() { conn.Close() })
	_, err = conn.Write([]byte{wireVersion, byte(to.store)})
	if err != nil {
		return err
	}
	group.Go(func() { // ended by l.end
		defer l.end()
		l.out.run(l.life.Done(), conn)
	})
	r := bufio.NewReader(conn)
	for {
		m, err := readMessage(r)
		if err != nil {
			return err
		}
		l.deliver(m)
	}
}

// deliver hands a reply to its caller. If that has gone, nobody would end the hold that the reply gives.
func (l *link) deliver(m message) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.calls[m.id]
	delete(l.calls, m.id)
	switch {
	case c == nil:
	case c.reply != nil:
		c.reply <- m
	case c.holds != nil && m.op == opNone:
		l.out.send(message{op: opRelease, key: c.holds})
	}
}

// rerouteEvery is how often a request that waits looks whether its store has moved.
const rerouteEvery = 100 * time.Millisecond

// ask sends a request and waits for its reply, as long as stays reports true.
func (l *link) ask(ctx context.Context, m message, stays func() bool) (message, error) {
	reply := make(chan message, 1)
	c := &call{reply: reply}
	if m.op == opRecall {
		c.holds = m.key
	}
	l.mu.Lock()
	l.lastID++
	m.id = l.lastID
	l.calls[m.id] = c
	l.mu.Unlock()
	l.out.send(m)
	look := time.NewTicker(rerouteEvery)
	defer look.Stop()
	for {
		select {
		case r := <-reply:
			return r, nil
		case <-l.life.Done():
			return message{}, errLinkEnded
		case <-look.C:
			if stays() {
				continue
			}
		case <-ctx.Done():
		}
		if l.abandon(c) {
			return <-reply, nil
		}
		return message{}, errLinkEnded
	}
}

// abandon gives a call up. It reports whether the reply has come first.
func (l *link) abandon(c *call) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	replied := len(c.reply) > 0
	c.reply = nil
	return replied
}

// ask sends a request to the place that route returns, until there is a reply or ctx is done. While there is none, it waits.
func (s *Service) ask(ctx context.Context, route func() place, m message) (message, error) {
	pause := wait.Backoff{Min: retryMin, Max: retryMax}
	for began := time.Now(); ; {
		if m.op.remembers() && time.Since(began) > warnAfter {
			s.warnWaiting()
		}
		to := route()
		if to.node != "" {
			reply, err := s.linkTo(to).ask(ctx, m, func() bool { return route() == to })
			if err == nil {
				return reply, nil
			}
		}
		err := wait.Sleep(ctx, pause.Next())
		if err != nil {
			return message{}, err
		}
	}
}

// warnAfter is how long a role may wait for its store before the log says so, and warnEvery how often it does.
const (
	warnAfter = 15 * time.Second
	warnEvery = time.Minute
)

func (s *Service) warnWaiting() {
	s.mu.Lock()
	due := time.Since(s.warned) > warnEvery
	if due {
		s.warned = time.Now()
	}
	s.mu.Unlock()
	if !due {
		return
	}
	owner := shardIn(s.cfg.Ledger.State()).Owner.Node
	if owner == "" {
		s.cfg.Log.Warn("calls wait, since no node with the remembered answers can be reached")
		return
	}
	s.cfg.Log.Warn("calls wait for the node with the remembered answers: start it, or give them up with weir cluster evict", "peer", owner)
}

// release ends a hold. Only the store that has given it takes notice.
func (s *Service) release(key []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.links {
		l.out.send(message{op: opRelease, key: key})
	}
}
