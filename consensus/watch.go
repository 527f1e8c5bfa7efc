package consensus

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/health"
	"weir/topology"
)

const (
	// pulseEvery is how often a watched node sends a frame, also without news, unless it rests.
	pulseEvery = 200 * time.Millisecond
	// pulseWait is how long a watcher waits for a frame before it tries another node: four pulses.
	pulseWait = 800 * time.Millisecond
	// watchOpenWait is the longest time to open the stream of a watch.
	watchOpenWait = 800 * time.Millisecond
	// watchWriteWait is how long a watcher may take to read a frame.
	watchWriteWait = 5 * time.Second
	// watchAgain is the pause before the next node is tried. After a node without anything new it is watchStale, because
	// the others are probably not newer either.
	watchAgain = 100 * time.Millisecond
	watchStale = time.Second
	// replicatingAge is how old raft's last contact with a leader may be before this node watches another.
	replicatingAge = time.Second
	// watchOthers is how many nodes without a vote are tried after the voters.
	watchOthers = 3
	// requestBytesMax is the greatest size of a watchRequest.
	requestBytesMax = 1 << 10

	watchVersion = 1
)

var (
	errNothing = errors.New("it belongs to no cluster yet")
	errBehind  = errors.New("it has not applied more than this node")
	errStale   = errors.New("it has not heard of a leader lately")
	errByRaft  = errors.New("raft brings this node the same state")
)

// watchRequest asks for the entries after Index.
type watchRequest struct {
	Version int    `json:"version"`
	LogID   uint64 `json:"log_id"`
	Index   uint64 `json:"index"`
	Rules   int    `json:"rules,omitempty"` // NewestRules of the watcher's program
	Ask     string `json:"ask,omitempty"`   // askHashes, askState or askNewest: the answer is one frame
	Rests   bool   `json:"rests,omitempty"` // the watcher knows watchFrame.Rests
	Brief   bool   `json:"brief,omitempty"` // it needs neither entries nor the State

	Ballot *ballot `json:"ballot,omitempty"` // of Form: the answer is one frame
}

// requestAfter returns the request of a node that has the State s.
func requestAfter(s *State) watchRequest {
	return watchRequest{Version: watchVersion, LogID: s.LogID, Index: s.Index, Rules: NewestRules(), Rests: true}
}

// watchFrame is what a watched node sends: a pulse with all new entries.
type watchFrame struct {
	Err     string         `json:"err,omitempty"`    // why the watch is refused
	Server  Server         `json:"server,omitempty"` // as which the sender votes
	LogID   uint64         `json:"log_id,omitempty"`
	Index   uint64         `json:"index,omitempty"`  // of the sender's state
	AgeMS   int64          `json:"age_ms,omitempty"` // since the sender's last contact with a leader; negative = never
	Making  uint64         `json:"making,omitempty"` // the sender has no log and makes a cluster with this number
	State   *State         `json:"state,omitempty"`  // if the sender no longer has all entries
	Entries []*state.Entry `json:"entries,omitempty"`
	Recent  []Election     `json:"recent,omitempty"` // with State or Entries
	Rests   bool           `json:"rests,omitempty"`  // the next pulse may take restEvery

	Began      uint64 `json:"began,omitempty"`       // of the sender's state
	StateBytes int64  `json:"state_bytes,omitempty"` // in place of State: the size of the encoded State that follows the frame
	partial    bool   // More entries wait, and Index is that of the last one here.

	Hash     string `json:"hash,omitempty"` // after askHashes: of the leader's State
	JobsHash string `json:"jobs_hash,omitempty"`

	// These answer a ballot, if the sender takes part in Form.
	Expect  int     `json:"expect,omitempty"`
	Pledge  *pledge `json:"pledge,omitempty"`
	Granted bool    `json:"granted,omitempty"`
}

// peer is a node to watch: an ID, or the address of a seed.
type peer struct {
	id   topology.NodeID
	addr string
}

// HandleWatch sends frames to a watcher until either side closes the stream.
func (c *Consensus) HandleWatch(ctx context.Context, from topology.NodeID, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := c.serveWatch(ctx, conn); err != nil && ctx.Err() == nil {
		c.log.Debug("watch by a node ends", "peer", from, "err", err)
	}
}

func (c *Consensus) serveWatch(ctx context.Context, conn net.Conn) error {
	var r watchRequest
	if err := conn.SetReadDeadline(time.Now().Add(watchWriteWait)); err != nil {
		return err
	}
	if err := readFrame(conn, requestBytesMax, &r); err != nil {
		return fmt.Errorf("read request: %w", err)
	}
	if r.Ballot != nil {
		return sendFrame(conn, c.answerBallot(*r.Ballot))
	}
	if r.Ask == askNewest {
		return sendFrame(conn, c.newestFrame())
	}
	if r.Ask != "" {
		return sendFrame(conn, c.leaderFrame(r))
	}
	newcomer := false
	setNewcomer := func(is bool) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.history.newcomers += toInt(is) - toInt(newcomer)
		newcomer = is
	}
	defer setNewcomer(false)
	for at := r.Index; ; {
		changed := c.Moved()
		f := c.frameAfter(r, at)
		f.Rests = r.Rests && c.HasVote() && c.still() // along a chain of watchers the pauses would add up to quorumAge
		if is := f.partial || f.State != nil && isLarge(f.State); is != newcomer {
			setNewcomer(is)
		}
		if err := sendFrame(conn, f); err != nil {
			return err
		}
		if f.Err != "" {
			return errors.New(f.Err)
		}
		at = max(at, f.Index)
		if newcomer {
			continue
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		case <-time.After(c.pause(pulseEvery, f.Rests)):
		}
	}
}

// frameAfter returns the next frame for a watcher that has applied index at.
func (c *Consensus) frameAfter(r watchRequest, at uint64) watchFrame {
	server, age := c.Server(), c.Age()
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.state
	f := watchFrame{Server: server, LogID: s.LogID, Index: s.Index, Began: s.Began, AgeMS: age.Milliseconds()}
	if age < 0 {
		f.AgeMS = -1
	}
	switch {
	case r.Version != watchVersion:
		return watchFrame{Err: fmt.Sprintf("it speaks version %d of the watch, not %d", watchVersion, r.Version)}
	case r.LogID != 0 && s.LogID != 0 && r.LogID != s.LogID:
		return watchFrame{Err: fmt.Sprintf("it belongs to another cluster of the same secret: log %x, not %x", s.LogID, r.LogID)}
	case s.LogID == 0:
		f.Making = c.making.Load()
		if c.forming.bound() {
			f.Making = makingByBallot
		}
		return f
	case r.Rules < s.Rules:
		f.Entries = []*state.Entry{state.StopEntry(s, r.Index)}
		return f
	case at >= s.Index || r.Brief:
		return f
	}
	f.Recent = s.Recent
	if es, ok := c.history.after(at); ok && at > 0 { // a new node would start its roles by a State of the past
		f.Entries = oneFrame(es)
		f.partial = len(f.Entries) < len(es)
		if f.partial {
			f.Index = f.Entries[len(f.Entries)-1].Index
		}
	} else {
		f.State = s
	}
	return f
}

// Probe returns nil if a node answers over a stream. It does not use gossip.
func (c *Consensus) Probe(ctx context.Context, n topology.NodeID) error {
	if _, err := c.firstFrame(ctx, peer{id: n}); err != nil {
		return fmt.Errorf("probe %s: %w", n, err)
	}
	return nil
}

// CanVote reports whether a voter answers as Probe asks, and still has its vote: it may have started again without its store.
func (c *Consensus) CanVote(ctx context.Context, n topology.NodeID) bool {
	f, err := c.firstFrame(ctx, peer{id: n})
	server, votes := c.State().Server(n)
	return err == nil && votes && f.Server == server
}

// firstFrame returns the first frame that p sends to a watcher. Only releases before 0.4.0 put entries or the State into it.
func (c *Consensus) firstFrame(ctx context.Context, p peer) (watchFrame, error) {
	r := requestAfter(c.State())
	r.Brief = true
	return c.answerTo(ctx, p, r, time.Minute) // The callers have shorter limits.
}

// answerTo returns the first frame for a request. The limit does not count the transfer of a State that follows the frame.
func (c *Consensus) answerTo(ctx context.Context, p peer, r watchRequest, limit time.Duration) (f watchFrame, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	late := time.AfterFunc(limit, cancel)
	defer late.Stop()
	conn, err := c.net.Open(ctx, p.id, p.addr, StreamWatch)
	if err != nil {
		return f, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := writeFrame(conn, r); err != nil {
		return f, err
	}
	if err = readFrame(conn, frameBytesMax, &f); err == nil && f.StateBytes > 0 {
		late.Stop()
		f.State, err = c.receive(transfer{conn: conn}, f.StateBytes)
	}
	return f, err
}

// watchLoop watches one node at a time while raft does not replicate to this node. Otherwise it sometimes checks for a newer log.
func (c *Consensus) watchLoop(ctx context.Context) {
	var queue []peer
	var asOf uint64 // the index of the State that queue was made from
	var last peer
	var checked time.Time
	for ctx.Err() == nil {
		replicating, every := c.replicating(), otherLogEvery
		resting := replicating && c.still()
		if resting {
			every = otherLogResting
		}
		pause := watchAgain
		if leader := c.leaderToWatch(); replicating && leader != "" {
			pause = c.watchPeer(ctx, peer{id: leader})
		} else if !replicating || time.Since(checked) > every {
			if s := c.State(); len(queue) == 0 || s.Index != asOf && !replicating {
				queue, asOf = c.peers(s, last), s.Index
			}
			if len(queue) > 0 {
				last, queue = queue[0], queue[1:]
				if replicating {
					c.checkOtherLog(ctx, last)
					checked = time.Now()
				} else {
					pause = c.watchPeer(ctx, last)
				}
			}
		}
		_ = wait.Sleep(ctx, c.pause(pause, resting)) // the loop looks at ctx
	}
}

// watchPeer returns how long to wait before the next node is tried.
func (c *Consensus) watchPeer(ctx context.Context, p peer) time.Duration {
	err := c.watch(ctx, p)
	if err != nil && ctx.Err() == nil {
		c.log.Debug("watch ends, try the next node", "peer", p.id, "addr", p.addr, "err", err)
	}
	if errors.Is(err, errBehind) || errors.Is(err, errStale) || errors.Is(err, errByRaft) {
		return watchStale
	}
	return watchAgain
}

// replicating reports whether raft sends this node the entries of the log.
func (c *Consensus) replicating() bool {
	v := c.vote()
	return v != nil && (v.elected() || time.Since(v.raft.LastContact()) < replicatingAge+c.slack())
}

// leaderToWatch returns the leader if this node follows it with a slow disk or is catching up, else "". Raft applies only what it has
// stored, so this node's roles and watchers would lag. No other node will do, since that one may watch this node.
func (c *Consensus) leaderToWatch() topology.NodeID {
	v := c.vote()
	if v == nil || v.elected() || c.WriteTime() < health.SlowWriteThreshold && !v.catchUp.underWay() {
		return ""
	}
	_, leader := v.raft.LeaderWithID()
	return nodeOf(leader)
}

// peers returns the nodes to watch in this order: voters, some others, seeds. In its group, the last one that was tried comes
// last. It stays in the group: a node without a vote hears of a new leader a second or more after the voters.
func (c *Consensus) peers(s *State, last peer) []peer {
	var voters, others, seeds []peer
	for _, server := range s.Servers {
		if server.Node() != c.id {
			voters = append(voters, peer{id: server.Node()})
		}
	}
	for _, n := range s.Roster {
		if last.id == "" && n.Addr == last.addr {
			last = peer{id: n.ID} // last was a seed and is in the roster now
		}
		if n.ID != c.id && !s.Votes(n.ID) {
			others = append(others, peer{id: n.ID})
		}
	}
	if c.others != nil { // the roster may be so old that none of its nodes lives
		for _, id := range c.others() {
			if _, known := s.Node(id); !known && id != c.id {
				others = append(others, peer{id: id})
			}
		}
	}
	for _, addr := range c.seeds {
		if !slices.ContainsFunc(s.Roster, func(n topology.Node) bool { return n.Addr == addr }) {
			seeds = append(seeds, peer{addr: addr})
		}
	}
	shuffle(voters, last)
	shuffle(others, last)
	if i := slices.Index(seeds, last); i >= 0 {
		seeds = append(slices.Delete(seeds, i, i+1), last)
	}
	return slices.Concat(voters, others[:min(len(others), watchOthers)], seeds)
}

// shuffle brings ps into a random order with last at the end.
func shuffle(ps []peer, last peer) {
	rand.Shuffle(len(ps), func(i, j int) { ps[i], ps[j] = ps[j], ps[i] })
	if i := slices.Index(ps, last); i >= 0 {
		ps[i], ps[len(ps)-1] = ps[len(ps)-1], ps[i]
	}
}

// watch follows the log of one node. It returns nil when raft is enough for this node.
func (c *Consensus) watch(ctx context.Context, p peer) error {
	openCtx, cancel := context.WithTimeout(ctx, watchOpenWait+c.slack())
	conn, err := c.net.Open(openCtx, p.id, p.addr, StreamWatch)
	cancel()
	if err != nil {
		return fmt.Errorf("open: %w", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := conn.SetDeadline(time.Now().Add(pulseWait + c.slack())); err != nil {
		return err
	}
	if err := writeFrame(conn, requestAfter(c.State())); err != nil {
		return fmt.Errorf("ask: %w", err)
	}
	needed := func() bool { return !c.replicating() || p.id != "" && p.id == c.leaderToWatch() }
	for patience := pulseWait; needed(); {
		if err := conn.SetReadDeadline(time.Now().Add(patience + c.slack())); err != nil {
			return err
		}
		var f watchFrame
		if err := readFrame(conn, frameBytesMax, &f); err != nil {
			return fmt.Errorf("read: %w", err)
		}
		arrived := time.Now()
		if err := c.completeFrame(conn, &f); err != nil {
			return fmt.Errorf("read: %w", err)
		}
		if err := c.applyFrame(&f, arrived); err != nil {
			return err
		}
		if patience = pulseWait; f.Rests {
			patience += restEvery - pulseEvery
		}
	}
	return nil
}

// completeFrame reads the State that follows a frame of a watch, if any. It gives up a large one when raft takes over.
func (c *Consensus) completeFrame(conn net.Conn, f *watchFrame) (err error) {
	if f.StateBytes == 0 {
		return nil
	}
	check := func() error {
		if f.StateBytes > frameBytesMax && c.replicating() && f.Began <= c.State().Began {
			return errByRaft
		}
		return nil
	}
	f.State, err = c.receive(transfer{conn, check}, f.StateBytes)
	return err
}

// applyFrame applies a frame of a watched node. After an error the caller must watch another node.
func (c *Consensus) applyFrame(f *watchFrame, now time.Time) error {
	defer c.applying.take()()
	s := c.State()
	switch {
	case f.Err != "":
		c.log.Warn("a node refuses to be watched", "err", f.Err)
		return errors.New(f.Err)
	case f.LogID == 0:
		return errNothing
	case s.LogID != 0 && s.LogID != f.LogID:
		return fmt.Errorf("it belongs to another cluster of the same secret: log %x, ours is %x", f.LogID, s.LogID)
	}
	if f.State != nil {
		if f.State.Version > state.NewestVersion() {
			err := fmt.Errorf("watched state: %w: its version is %d", state.ErrCannotApply, f.State.Version)
			c.stop(err)
			return err
		}
		c.hooks.sometimes("a watcher is sent a whole state")
		next := f.State
		if next.Began > s.Began {
			next = state.WithCheckpointsOf(next, s) // the recovery may have missed newer ones
		}
		c.publish(next, nil, f.Recent)
	}
	for _, e := range f.Entries {
		s := c.State()
		if e == nil || e.Index <= s.Index {
			continue
		}
		next, _, err := state.Next(s, e)
		if err != nil {
			c.stop(err)
			return err
		}
		c.publish(next, e, f.Recent)
	}
	if f.AgeMS >= 0 {
		c.mu.Lock()
		if contact := now.Add(-time.Duration(f.AgeMS) * time.Millisecond); contact.After(c.lastLeaderContact) {
			c.lastLeaderContact = contact
		}
		c.mu.Unlock()
	}
	switch {
	case f.Index < c.State().Index:
		c.hooks.sometimes("a watched node is behind")
		return errBehind
	case f.AgeMS < 0 || f.AgeMS > (quorumAge+c.slack()).Milliseconds():
		c.hooks.sometimes("a watched node has not heard of a leader")
		return errStale
	}
	return nil
}
