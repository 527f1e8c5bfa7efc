package consensus

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"strings"
	"time"

	"weir/consensus/internal/raftnode"
	"weir/consensus/state"
	"weir/topology"
)

// Recovery revives a cluster that has permanently lost a majority of its voters:
//
//  1. The caller collects the newest State, the result of applying the log, from each surviving node (Newest, NewestOf).
//  2. Recover starts a new raft log from the newest of them, with this node as the only voter. The new log starts at a
//     far higher index, so that it never reuses the index of a lost entry. State.Began records that index.
//  3. Other nodes adopt the new log when they see it. Voters of the old log then discard their raft state.
//
// The voters of the old log cannot undo a recovery, because every node prefers the log that began at the higher index.
// But if they return while they cannot reach the new log, they elect a leader, and their observers stop looking for
// another. Two rules end that as soon as the two sides are connected, however many nodes there are:
//
//   - Each voter queries the nodes that announce a vote in gossip which its own log does not list. The new log never lists
//     a node that still votes in the old one, so its voters query all of those.
//   - A query and its response both say where the sender's log began. Whichever node has the older log fetches the newer.

const (
	// newerLogCheckInterval is how often a voter that has a leader checks another node for a newer log. The cluster may
	// have been recovered while the voter was unreachable.
	newerLogCheckInterval = time.Second
	// newerLogCheckTimeout is how long that node may take to respond.
	newerLogCheckTimeout = time.Second
)

// ErrQuorum is returned by Recover if the cluster has a quorum, so there is nothing to recover.
var ErrQuorum = errors.New("a leader was active a moment ago")

// recoverRequest asks raftLoop, the goroutine that owns the local raft server, to start a new log from state.
type recoverRequest struct {
	state  *state.State
	result chan<- error
}

// Newest returns the newest State that this node can contribute to a recovery. On a voter, the result includes all
// entries in its log, even those that it does not know to be committed, because the dead leader may have acknowledged
// them to a client. The node's own State is not changed.
func (c *Consensus) Newest() (*state.State, error) {
	v, s := c.currentVoter(), c.State()
	if v == nil {
		return s, nil
	}
	return v.WithUnappliedEntries(s)
}

// NewestOf returns the result of Newest on another node, however large it is.
func (c *Consensus) NewestOf(ctx context.Context, id topology.NodeID) (*state.State, error) {
	s := c.State()
	// A watch request normally subscribes to a node's stream of log entries. Setting its field Ask turns it into a query
	// with a single response.
	r := newWatchRequest(s)
	r.Ask = queryNewest
	// The State includes the queues of waiting jobs, which can be huge. StoreTime extends the timeout by the time that a
	// slow disk takes to write them.
	resp, err := c.queryPeer(ctx, watchTarget{id: id}, r, raftnode.SnapshotAckTimeout+StoreTime(s))
	if err == nil && resp.State == nil {
		err = errors.New(cmp.Or(resp.Err, "it has none"))
	}
	return resp.State, err
}

// handleNewestQuery returns the response to another node's call of NewestOf.
func (c *Consensus) handleNewestQuery() watchFrame {
	s, err := c.Newest()
	if err != nil {
		return watchFrame{Err: err.Error()}
	}
	return watchFrame{State: s}
}

// Recover starts a new log with this node as its only voter. The log starts from the newest of states, combined with
// the highest checkpoints in any of them. Recover returns once the log has a leader. The other nodes follow the new log
// as soon as they see it.
func (c *Consensus) Recover(ctx context.Context, states ...*state.State) error {
	if c.Quorum() {
		return ErrQuorum
	}
	return c.startNewLog(ctx, states...)
}

// startNewLog is like Recover, but does not check that the quorum is lost.
func (c *Consensus) startNewLog(ctx context.Context, states ...*state.State) error {
	var random [4]byte
	rand.Read(random[:])
	// Merge the states into the first State of the new log, with this node as the only voter.
	initial := state.Recovered(states, randomServerID(c.id), binary.BigEndian.Uint32(random[:]))
	result := make(chan error, 1)
	select {
	case c.recoverRequests <- recoverRequest{initial, result}:
		if err := <-result; err != nil { // raftLoop responds immediately
			return err
		}
	case <-ctx.Done():
		return ctx.Err()
	}
	_, err := c.waitUntil(ctx, func(s *state.State) bool { return s.Index > initial.Index && s.Term > initial.Term })
	return err
}

// handleRecoverRequest is the part of Recover that runs on raftLoop's goroutine. It replaces the local raft server with
// a new one whose log starts with a snapshot of s.
func (c *Consensus) handleRecoverRequest(ctx context.Context, s *state.State) error {
	// Wait for the goroutine that saves the State to disk in the background, since its save would overwrite s.
	c.lastSave.writer.Wait()
	if err := c.stopRaft(); err != nil {
		return err
	}
	v, err := raftnode.StartRecovered(ctx, c.voterConfig(), s)
	if err != nil {
		return err
	}
	c.setVoter(v)
	return nil
}

// checkUnlistedVoters compares logs with each node that announces a vote which this node's log does not list. Except
// briefly during a change of the voters, such a node votes in another log.
func (c *Consensus) checkUnlistedVoters(ctx context.Context) {
	if c.announcedVoters == nil {
		return
	}
	for _, id := range c.announcedVoters() {
		if id != c.id && !c.State().IsVoter(id) {
			c.checkForNewerLog(ctx, watchTarget{id: id})
		}
	}
}

// newerLogSource is a node whose request has shown that its log began later than this node's.
type newerLogSource struct {
	id    topology.NodeID
	began uint64
}

// recordNewerLog remembers the sender of r if it has a newer log. The log is fetched by watchLoop, so that many such
// requests cause only one transfer.
func (c *Consensus) recordNewerLog(from topology.NodeID, r watchRequest) {
	if s := c.State(); r.LogID == s.LogID && r.Began > s.Began {
		c.newerLog.Store(&newerLogSource{from, r.Began})
	}
}

// fetchRecordedLog adopts the log that recordNewerLog has found, unless this node has received it in the meantime.
func (c *Consensus) fetchRecordedLog(ctx context.Context) {
	if source := c.newerLog.Swap(nil); source != nil && source.began > c.State().Began {
		c.checkForNewerLog(ctx, watchTarget{id: source.id})
	}
}

// checkForNewerLog adopts the State of peer if it belongs to a log that was started by a later recovery. It first
// requests only the peer's status, which has the index at which its log began. If that is higher than this node's, it
// requests the State itself.
func (c *Consensus) checkForNewerLog(ctx context.Context, peer watchTarget) {
	queryCtx, cancel := context.WithTimeout(ctx, c.queryTimeout(peer, newerLogCheckTimeout, 0))
	defer cancel()
	resp, err := c.fetchStatus(queryCtx, peer)
	if s := c.State(); err == nil && resp.Began > s.Began {
		resp, err = c.queryPeer(ctx, peer, newWatchRequest(s), stateQueryTimeout)
	}
	if err == nil && resp.State != nil && resp.State.Began > c.State().Began {
		err = c.applyFrame(&resp, time.Now()) // replaces this node's State with the one in the response
	}
	if err != nil {
		c.log.Debug("check for a newer log failed", "peer", peer.id, "addr", peer.addr, "err", err)
	}
}

// randomServerID returns a new raft server ID for a node: the node ID, a slash and a random suffix.
func randomServerID(id topology.NodeID) state.Server {
	return state.Server(string(id) + "/" + strings.ToLower(rand.Text()[:8]))
}
