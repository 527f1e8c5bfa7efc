package consensus

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"time"

	"weir/consensus/internal/logstore"
	"weir/consensus/internal/wire"
	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/failure/health"
	"weir/topology"
)

// This file implements the watch protocol, by which observers, the nodes that do not run raft, follow the log.
//
// An observer opens a stream to another node, and reports the index that it has applied. That node, the watched node,
// may be a voter or another observer. It streams frames with the committed entries after that index, or with its
// complete State if it no longer has them. Frames without either serve as heartbeats, and report how recently a leader
// was heard from. The observer switches to another node if the watched one is silent, lags or has no leader.
const (
	// watchHeartbeatInterval is how often a watched node sends a frame if there are no new entries. Once the log has been
	// unchanged for a while, the node enters idle mode, and uses the longer idleTickInterval.
	watchHeartbeatInterval = 200 * time.Millisecond
	// watchReadTimeout is how long an observer waits for a frame before it tries another node: four heartbeats.
	watchReadTimeout = 800 * time.Millisecond
	// watchDialTimeout limits the opening of a watch stream.
	watchDialTimeout = 800 * time.Millisecond
	// watchWriteTimeout is how long an observer may take to read a frame.
	watchWriteTimeout = 5 * time.Second
	// watchRetryDelay is the pause before the next node is tried. staleRetryDelay applies instead after a node that had
	// no leader, because the others probably have none either.
	watchRetryDelay = 100 * time.Millisecond
	staleRetryDelay = time.Second
	// maxPeerLag is how long an observer waits for a watched node that has applied less than itself. A follower is often
	// briefly behind, and the next node might be a dead leader, or an observer that is watching this one.
	maxPeerLag = time.Second
	// replicationTimeout is how long a voter may go without contact from a leader before it assumes that raft has stopped
	// replicating to it. It then starts to watch another node, like an observer.
	replicationTimeout = time.Second
	// maxNonVoterPeers is the number of non-voting nodes that are tried after the voters.
	maxNonVoterPeers = 3
	// maxWatchRequestBytes is the maximum size of a watchRequest.
	maxWatchRequestBytes = 1 << 10

	watchVersion = 1
)

var (
	errPeerHasNoLog   = errors.New("it belongs to no cluster yet")
	errPeerLagging    = errors.New("it has not applied more than this node")
	errPeerLeaderless = errors.New("it has not heard of a leader lately")
	errRaftTookOver   = errors.New("raft brings this node the same state")
)

// watchRequest is the first and only message that an observer sends on a watch stream. It normally starts a watch. If
// it holds a query or a Paxos ballot instead, the response is a single frame.
type watchRequest struct {
	Version int    `json:"version"`
	LogID   uint64 `json:"log_id"`
	Index   uint64 `json:"index"`
	Began   uint64 `json:"began,omitempty"` // first log index after the sender's last recovery
	Ask     string `json:"ask,omitempty"`   // the kind of query, if any: queryHashes, queryState or queryNewest
	Brief   bool   `json:"brief,omitempty"` // status only: send neither entries nor the State

	// Ballot is a Paxos message. The nodes of a new cluster use Paxos to agree on its first voters.
	Ballot *paxosBallot `json:"ballot,omitempty"`
}

// newWatchRequest returns the request of a node whose current State is s.
func newWatchRequest(s *state.State) watchRequest {
	return watchRequest{Version: watchVersion, LogID: s.LogID, Index: s.Index, Began: s.Began}
}

// watchFrame is a message from the watched node: its status, plus any new entries.
type watchFrame struct {
	Err    string       `json:"err,omitempty"`    // why the watch is rejected
	Server state.Server `json:"server,omitempty"` // the sender's raft server ID, if any
	LogID  uint64       `json:"log_id,omitempty"`
	Index  uint64       `json:"index,omitempty"`  // index of the sender's State
	AgeMS  int64        `json:"age_ms,omitempty"` // time since the sender's last contact with a leader; negative if never
	// Making is nonzero while the sender is creating a new cluster. Its value is a nonce: if several nodes try to create a
	// cluster at the same time, the others yield to the one with the highest nonce.
	Making         uint64           `json:"making,omitempty"`
	State          *state.State     `json:"state,omitempty"` // set if the sender no longer has all missing entries
	Entries        []*state.Entry   `json:"entries,omitempty"`
	Recent         []state.Election `json:"recent,omitempty"` // the recent leader elections; sent with State or Entries
	IdleHeartbeats bool             `json:"rests,omitempty"`  // idle mode: the next heartbeat may take idleTickInterval

	// Write is the slowest write among the voters and the sender, or 0 if all are quick.
	Write time.Duration `json:"write,omitempty"`

	Began      uint64 `json:"began,omitempty"`       // first log index after the sender's last recovery; 0 if none
	StateBytes int64  `json:"state_bytes,omitempty"` // replaces State: size of the encoded State that follows the frame
	hasMore    bool   // more entries are pending, and Index is that of the last entry in this frame

	Hash     string `json:"hash,omitempty"` // response to queryHashes: the hash of the leader's State
	JobsHash string `json:"jobs_hash,omitempty"`

	// The remaining fields are the response to a Paxos ballot. They are set if the sender is itself trying to agree on the
	// first voters, which Consensus.Form does.
	Expect  int           `json:"expect,omitempty"`  // how many nodes the sender expects to take part, from its flag --expect
	Pledge  *paxosPromise `json:"pledge,omitempty"`  // the sender's Paxos promise: its state as an acceptor
	Granted bool          `json:"granted,omitempty"` // the sender has granted the ballot
}

// watchTarget identifies a node to watch. A seed, which is a node named by --join, is known only by its address. Any
// other node is identified by its ID.
type watchTarget struct {
	id   topology.NodeID
	addr string
}

// HandleWatch serves a StreamWatch stream. It sends frames to an observer until either side closes the stream.
func (c *Consensus) HandleWatch(ctx context.Context, from topology.NodeID, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := c.serveWatch(ctx, from, conn); err != nil && ctx.Err() == nil {
		c.log.Debug("watch by a node ends", "peer", from, "err", err)
	}
}

func (c *Consensus) serveWatch(ctx context.Context, from topology.NodeID, conn net.Conn) error {
	var r watchRequest
	if err := conn.SetReadDeadline(time.Now().Add(watchWriteTimeout)); err != nil {
		return err
	}
	if err := wire.ReadFrame(conn, maxWatchRequestBytes, &r); err != nil {
		return fmt.Errorf("read request: %w", err)
	}
	c.recordNewerLog(from, r)
	if r.Ballot != nil {
		f := c.handleBallot(*r.Ballot)
		f.Write = c.latencies.OwnWrite()
		return sendWatchFrame(conn, f)
	}
	if r.Ask == queryNewest {
		return sendWatchFrame(conn, c.handleNewestQuery())
	}
	if r.Ask != "" {
		return sendWatchFrame(conn, c.handleLeaderQuery(r))
	}
	// c.history buffers the recent log entries. It retains more of them while an observer is catching up, so that those
	// which are committed during a long transfer are still available afterwards. Such an observer gets frames without pause.
	catchingUp := false
	setCatchingUp := func(next bool) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.history.catchingUp += boolToInt(next) - boolToInt(catchingUp)
		catchingUp = next
	}
	defer setCatchingUp(false)
	for sentIndex := r.Index; ; {
		changed := c.Moved() // closed on the next change to the State, unless only checkpoints change
		f := c.nextWatchFrame(r, sentIndex)
		f.Write = c.voterLatency().Write
		// Only voters use the slow heartbeats of idle mode. If observers did too, the pauses along a chain of observers would
		// add up. The last one would hear of the leader so late that it would conclude that there is none.
		f.IdleHeartbeats = c.HasVote() && c.isLogIdle()
		// The observer is catching up if it needs more entries, or is about to receive a State with a large backlog of jobs.
		if next := f.hasMore || f.State != nil && logstore.HasLargeBacklog(f.State); next != catchingUp {
			setCatchingUp(next)
		}
		if err := sendWatchFrame(conn, f); err != nil {
			return err
		}
		if f.Err != "" {
			return errors.New(f.Err)
		}
		sentIndex = max(sentIndex, f.Index)
		if catchingUp {
			continue
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		case <-time.After(c.tickInterval(watchHeartbeatInterval, f.IdleHeartbeats)):
		}
	}
}

// nextWatchFrame returns the next frame for an observer that has applied the log up to index.
func (c *Consensus) nextWatchFrame(r watchRequest, index uint64) watchFrame {
	server, age := c.Server(), c.Age() // age is the time since the last contact with a leader, or negative.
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
		// This node has no log yet, so it reports whether it is creating a cluster.
		f.Making = c.initNonce.Load()
		if c.formation.hasAccepted() {
			// This node has accepted a set of first voters in Paxos, and those may start a log at any time. Report the highest
			// possible nonce, so that a node that wants to create a cluster on its own yields.
			f.Making = highestInitNonce
		}
		return f
	case index >= s.Index || r.Brief:
		return f
	}
	f.Recent = s.Recent
	// Do not replay history to a new node, whose index is 0. It would start roles from outdated States.
	if entries, ok := c.history.entriesAfter(index); ok && index > 0 {
		f.Entries = limitToFrame(entries)
		f.hasMore = len(f.Entries) < len(entries)
		if f.hasMore {
			f.Index = f.Entries[len(f.Entries)-1].Index
		}
	} else {
		f.State = s
	}
	return f
}

// Probe checks that a node is alive by querying it over a stream, independently of gossip.
func (c *Consensus) Probe(ctx context.Context, n topology.NodeID) error {
	if _, err := c.fetchStatus(ctx, watchTarget{id: n}); err != nil {
		return fmt.Errorf("probe %s: %w", n, err)
	}
	return nil
}

// CanVote reports whether a voter responds to a probe and still takes part in raft. It does not if it has restarted
// without its raft state.
func (c *Consensus) CanVote(ctx context.Context, n topology.NodeID) bool {
	f, err := c.fetchStatus(ctx, watchTarget{id: n})
	server, isVoter := c.State().Server(n)
	// A voter that has lost its raft state no longer reports the raft server ID that the State lists for it.
	return err == nil && isVoter && f.Server == server
}

// fetchStatus returns a frame with the status of p.
func (c *Consensus) fetchStatus(ctx context.Context, p watchTarget) (watchFrame, error) {
	r := newWatchRequest(c.State())
	r.Brief = true
	return c.queryPeer(ctx, p, r, time.Minute) // The callers have shorter timeouts.
}

// queryPeer sends a request to p, and returns the first frame of the response. The timeout does not cover the transfer
// of a State that follows the frame.
func (c *Consensus) queryPeer(ctx context.Context, p watchTarget, r watchRequest, timeout time.Duration) (f watchFrame, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(timeout, cancel)
	defer timer.Stop()
	conn, err := c.net.Open(ctx, p.id, p.addr, StreamWatch)
	if err != nil {
		return f, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := wire.WriteFrame(conn, r); err != nil {
		return f, err
	}
	if err = wire.ReadFrame(conn, wire.MaxFrameBytes, &f); err == nil && f.StateBytes > 0 {
		timer.Stop()
		f.State, err = c.receiveState(wire.TransferConn{Conn: conn}, f.StateBytes)
	}
	return f, err
}

// watchLoop watches one node at a time for as long as raft is not replicating to this node. While raft is replicating,
// the loop only checks its peers periodically for a newer log, which a recovery may have started.
func (c *Consensus) watchLoop(ctx context.Context) {
	var queue []watchTarget
	var queueIndex uint64 // index of the State that queue was built from
	var last watchTarget
	var checkedAt time.Time
	for ctx.Err() == nil {
		c.fetchRecordedLog(ctx)
		replicating, interval := c.isReplicating(), newerLogCheckInterval
		idle := replicating && c.isLogIdle()
		if idle {
			interval = idleLogCheckInterval
		}
		pause := watchRetryDelay
		// A follower that lags behind watches the leader even though raft is replicating to it.
		if leader := c.leaderToWatch(); replicating && leader != "" {
			pause = c.watchPeer(ctx, watchTarget{id: leader})
		} else if !replicating || time.Since(checkedAt) > interval {
			if s := c.State(); len(queue) == 0 || s.Index != queueIndex && !replicating {
				queue, queueIndex = c.watchCandidates(s, last), s.Index
			}
			if len(queue) > 0 {
				last, queue = queue[0], queue[1:]
				if replicating {
					c.checkForNewerLog(ctx, last)
				} else {
					pause = c.watchPeer(ctx, last)
				}
			}
			if replicating {
				c.checkUnlistedVoters(ctx)
				checkedAt = time.Now()
			}
		}
		_ = wait.Sleep(ctx, c.tickInterval(pause, idle)) // The loop condition checks ctx.
	}
}

// watchPeer watches p until the watch ends, and returns how long to wait before trying the next node.
func (c *Consensus) watchPeer(ctx context.Context, p watchTarget) time.Duration {
	err := c.runWatch(ctx, p)
	// A member does not wait longer after a timeout, because it has other nodes to watch.
	if errors.Is(err, os.ErrDeadlineExceeded) && c.State().LogID == 0 {
		c.joinTimeouts++
	}
	if err != nil && ctx.Err() == nil {
		c.log.Debug("watch ended, trying the next node", "peer", p.id, "addr", p.addr, "err", err)
	}
	if errors.Is(err, errPeerLeaderless) || errors.Is(err, errRaftTookOver) {
		return staleRetryDelay
	}
	return watchRetryDelay
}

// isReplicating reports whether this node is receiving the log through raft, or is the leader.
func (c *Consensus) isReplicating() bool {
	v := c.currentVoter()
	if v == nil {
		return false
	}
	return v.IsLeader() || time.Since(v.LastContact()) < c.queryTimeout(watchTarget{id: c.State().Leader}, replicationTimeout, 0)
}

// leaderToWatch returns the leader if this node is a raft follower that should also watch it, and "" otherwise. A
// follower watches while it has a slow disk or is catching up. Raft applies only the entries that it has stored, so
// without the watch, this node's roles and observers would lag. The follower must watch the leader, because any other
// node might itself be watching this one.
func (c *Consensus) leaderToWatch() topology.NodeID {
	v := c.currentVoter()
	// WriteTime is the latency of this node's writes to the raft log.
	if v == nil || v.IsLeader() || c.WriteTime() < health.SlowWriteThreshold && !v.IsCatchingUp() {
		return ""
	}
	return v.Leader().Node()
}

// watchCandidates returns the nodes to try, in order: the voters, a few non-voters, and the seeds. The node that was
// tried last moves to the end of its group, but no further, because non-voters learn of a new leader a second or more
// after the voters.
func (c *Consensus) watchCandidates(s *state.State, last watchTarget) []watchTarget {
	var voters, others, seeds []watchTarget
	for _, server := range s.Servers {
		if server.Node() != c.id {
			voters = append(voters, watchTarget{id: server.Node()})
		}
	}
	for _, n := range s.Roster {
		if last.id == "" && n.Addr == last.addr {
			last = watchTarget{id: n.ID} // last was a seed, and has since joined the roster
		}
		if n.ID != c.id && !s.IsVoter(n.ID) {
			others = append(others, watchTarget{id: n.ID})
		}
	}
	if c.livePeers != nil { // The roster may be so outdated that none of its nodes is alive.
		for _, id := range c.livePeers() {
			if _, known := s.Node(id); !known && id != c.id {
				others = append(others, watchTarget{id: id})
			}
		}
	}
	for _, addr := range c.seeds {
		if !slices.ContainsFunc(s.Roster, func(n topology.Node) bool { return n.Addr == addr }) {
			seeds = append(seeds, watchTarget{addr: addr})
		}
	}
	shufflePeers(voters, last)
	shufflePeers(others, last)
	if i := slices.Index(seeds, last); i >= 0 {
		seeds = append(slices.Delete(seeds, i, i+1), last)
	}
	return slices.Concat(voters, others[:min(len(others), maxNonVoterPeers)], seeds)
}

// shufflePeers shuffles peers, and moves last to the end.
func shufflePeers(peers []watchTarget, last watchTarget) {
	rand.Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
	if i := slices.Index(peers, last); i >= 0 {
		peers[i], peers[len(peers)-1] = peers[len(peers)-1], peers[i]
	}
}

// runWatch opens a watch stream to p and applies its frames. It returns nil once raft has made the watch unnecessary.
func (c *Consensus) runWatch(ctx context.Context, p watchTarget) error {
	openCtx, cancel := context.WithTimeout(ctx, c.queryTimeout(p, watchDialTimeout, 0))
	conn, err := c.net.Open(openCtx, p.id, p.addr, StreamWatch)
	cancel()
	if err != nil {
		return fmt.Errorf("open: %w", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := conn.SetDeadline(time.Now().Add(c.queryTimeout(p, watchReadTimeout, 0))); err != nil {
		return err
	}
	if err := wire.WriteFrame(conn, newWatchRequest(c.State())); err != nil {
		return fmt.Errorf("ask: %w", err)
	}
	needed := func() bool { return !c.isReplicating() || p.id != "" && p.id == c.leaderToWatch() }
	inSyncAt := time.Now()
	for timeout := watchReadTimeout; needed(); {
		if err := conn.SetReadDeadline(time.Now().Add(c.queryTimeout(p, timeout, c.joinTimeouts))); err != nil {
			return err
		}
		var f watchFrame
		if err := wire.ReadFrame(conn, wire.MaxFrameBytes, &f); err != nil {
			return fmt.Errorf("read: %w", err)
		}
		arrivedAt := time.Now()
		c.joinTimeouts = 0
		c.watchedWrite.Store(int64(f.Write))
		if err := c.readTrailingState(conn, &f); err != nil {
			return fmt.Errorf("read: %w", err)
		}
		if err := c.applyFrame(&f, arrivedAt); err == nil {
			inSyncAt = arrivedAt
		} else if !errors.Is(err, errPeerLagging) || arrivedAt.Sub(inSyncAt) >= maxPeerLag {
			return err
		}
		if timeout = watchReadTimeout; f.IdleHeartbeats {
			timeout += idleTickInterval - watchHeartbeatInterval
		}
	}
	return nil
}

// readTrailingState reads the State that follows a frame, if there is one. It abandons a large transfer if raft starts
// to replicate to this node in the meantime.
func (c *Consensus) readTrailingState(conn net.Conn, f *watchFrame) (err error) {
	if f.StateBytes == 0 {
		return nil
	}
	checkAbort := func() error {
		// A higher Began means that the sender's log is from a later recovery, so its State is still needed.
		if f.StateBytes > wire.MaxFrameBytes && c.isReplicating() && f.Began <= c.State().Began {
			return errRaftTookOver
		}
		return nil
	}
	f.State, err = c.receiveState(wire.TransferConn{Conn: conn, CheckAbort: checkAbort}, f.StateBytes)
	return err
}

// applyFrame applies the State or the entries in a frame, and updates the time of the last leader contact. After any
// error but errPeerLagging, the caller must watch another node.
func (c *Consensus) applyFrame(f *watchFrame, now time.Time) error {
	defer c.applyLock.Acquire()()
	s := c.State()
	switch {
	case f.Err != "":
		c.log.Warn("a node rejected the watch request", "err", f.Err)
		return errors.New(f.Err)
	case f.LogID == 0:
		return errPeerHasNoLog
	case s.LogID != 0 && s.LogID != f.LogID:
		return fmt.Errorf("it belongs to another cluster of the same secret: log %x, ours is %x", f.LogID, s.LogID)
	}
	if f.State != nil {
		if f.State.Version > state.NewestVersion() {
			err := fmt.Errorf("watched state: %w: its version is %d", state.ErrCannotApply, f.State.Version)
			c.abort(err)
			return err
		}
		c.hooks.reportRareBranch("a watcher is sent a whole state") // lets the simulator count this rare path
		next := f.State
		if next.Began > s.Began {
			next = state.WithCheckpointsOf(next, s) // The recovery may have missed newer checkpoints.
		}
		// Make next the current State of this node. The nil means that no single entry has produced it.
		c.publish(next, nil, f.Recent)
	}
	for _, e := range f.Entries {
		s := c.State()
		if e == nil || e.Index <= s.Index {
			continue
		}
		next, _, err := state.Next(s, e)
		if err != nil {
			c.abort(err)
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
		c.hooks.reportRareBranch("a watched node is behind")
		return errPeerLagging
	case f.AgeMS < 0 || f.AgeMS > c.queryTimeout(watchTarget{id: s.Leader}, quorumTimeout, 0).Milliseconds():
		c.hooks.reportRareBranch("a watched node has not heard of a leader")
		return errPeerLeaderless
	}
	return nil
}
