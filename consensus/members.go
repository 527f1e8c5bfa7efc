package consensus

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"weir/internal/base/wait"

	"github.com/hashicorp/raft"

	"weir/consensus/state"
	"weir/topology"
)

const (
	// changeWait is how long a change of voters may wait for its turn at raft.
	changeWait = time.Second
	// catchUpWait is how long a new voter may take to get the log. If it needs longer, it goes on without a vote, and the
	// orchestrator tries again later.
	catchUpWait = 2 * time.Second
	// catchUpAgain is the pause before it is asked again.
	catchUpAgain = 20 * time.Millisecond
	// handOverWait is how long the next leader may take to get the log, and again to be elected. The voters wait as long for
	// a dead leader.
	handOverWait = electionTimeout
)

var (
	errFailedTrial = errors.New("it failed before its vote was committed")
	errCatchingUp  = errors.New("it is still getting the backlog of jobs")
)

// AddVoters makes nodes voters, or returns the one that failed. All nodes first start raft and get the log without a vote.
// Then they get their votes within a few round trips. So a node that dies meanwhile does not cost the quorum, not even that of
// a new cluster with one voter. Only the leader can add voters. prev is the ConfigIndex that the decision was based on; if
// it is not current, nothing changes. After success State has the new voters. A node that is getting a large snapshot has not
// failed, since any other would have to begin anew.
func (c *Consensus) AddVoters(ctx context.Context, nodes []topology.NodeID, prev uint64) (lags topology.NodeID, err error) {
	if lags, err = c.addVoters(ctx, nodes, prev); errors.Is(err, errCatchingUp) {
		lags = ""
	}
	return lags, err
}

func (c *Consensus) addVoters(ctx context.Context, nodes []topology.NodeID, prev uint64) (lags topology.NodeID, err error) {
	v := c.vote()
	if v == nil || !c.IsLeader() {
		return "", fmt.Errorf("add voters: %w", ErrNotLeader)
	}
	ids := make([]raft.ServerID, len(nodes))
	for i, n := range nodes {
		if ids[i], _, err = c.askToStart(ctx, n); err != nil {
			return n, fmt.Errorf("add voter %s: %w", n, err)
		}
		if nodeOf(ids[i]) != n {
			return n, fmt.Errorf("add voter %s: it votes as %s", n, ids[i])
		}
	}
	v.trans.trial.expect(ids)
	defer v.trans.trial.expect(nil)
	if prev, err = c.dropLearners(ctx, v, ids, prev); err != nil {
		return "", fmt.Errorf("add voters: %w", err)
	}
	for _, id := range ids {
		if prev, err = c.await(ctx, v, v.raft.AddNonvoter(id, raft.ServerAddress(id), prev, changeWait)); err != nil {
			return "", fmt.Errorf("add voter %s: teach it: %w", id, err)
		}
	}
	for i, n := range nodes {
		if err := c.awaitCaughtUp(ctx, n, ids[i], prev, catchUpWait); err != nil {
			return n, fmt.Errorf("add voter %s: %w", ids[i], err)
		}
	}
	for i, id := range ids {
		if prev, err = c.promote(ctx, v, id, prev); errors.Is(err, errFailedTrial) {
			return nodes[i], fmt.Errorf("add voter %s: %w", id, err)
		} else if err != nil {
			return "", fmt.Errorf("add voter %s: %w", id, err)
		}
	}
	return "", nil
}

// promote gives a vote to a server that has the log, and returns the new ConfigIndex. Raft may miss the server's ack of this
// entry, and then waits for the ack of a later one. So an empty entry follows if the change takes long.
func (c *Consensus) promote(ctx context.Context, v *voter, id raft.ServerID, prev uint64) (uint64, error) {
	term, tried := v.raft.CurrentTerm(), v.raisesQuorum(id)
	if tried {
		v.trans.trial.begin(id, term)
		defer v.trans.trial.end()
	}
	f := v.raft.AddVoter(id, raft.ServerAddress(id), prev, changeWait)
	defer time.AfterFunc(changeWait, func() { v.raft.Barrier(0) }).Stop()
	if v.resultOf(f) == nil && tried { // await reports the errors
		_ = v.resultOf(v.raft.Barrier(0)) // raft may have committed the vote by the old quorum, as a single voter always does
	}
	if !v.trans.trial.pass() {
		// No other change may follow acks in the server's name. So this one has no time limit, and fails only with the term.
		_, err := c.await(ctx, v, v.raft.RemoveServer(id, 0, 0))
		return 0, errors.Join(errFailedTrial, err)
	}
	return c.await(ctx, v, f)
}

// dropLearners removes servers without a vote that never became voters, except those in keep. It returns the new
// ConfigIndex.
func (c *Consensus) dropLearners(ctx context.Context, v *voter, keep []raft.ServerID, prev uint64) (uint64, error) {
	f := v.raft.GetConfiguration()
	if err := f.Error(); err != nil {
		return 0, err
	}
	for _, s := range f.Configuration().Servers {
		if s.Suffrage == raft.Voter || slices.Contains(keep, s.ID) {
			continue
		}
		var err error
		if prev, err = c.await(ctx, v, v.raft.RemoveServer(s.ID, prev, changeWait)); err != nil {
			return 0, fmt.Errorf("forget %s, which did not catch up: %w", s.ID, err)
		}
	}
	return prev, nil
}

// await waits until State has a change of servers, and returns its index.
func (c *Consensus) await(ctx context.Context, v *voter, f raft.IndexFuture) (uint64, error) {
	if err := v.resultOf(f); err != nil {
		return 0, err
	}
	_, err := c.Wait(ctx, f.Index()-1)
	return f.Index(), err
}

// awaitCaughtUp waits until a server has applied index. Raft would hand leadership to a voter with an empty log, and then
// there would be no leader.
func (c *Consensus) awaitCaughtUp(ctx context.Context, n topology.NodeID, id raft.ServerID, index uint64, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		server, applied, err := c.askToStart(ctx, n)
		switch {
		case err == nil && server != id:
			return fmt.Errorf("it has a new vote, as %s", server)
		case err == nil && applied >= index:
			return nil
		}
		if errors.Is(err, errCatchingUp) {
			return err
		}
		if wait.Sleep(ctx, catchUpAgain) != nil {
			return fmt.Errorf("it does not catch up within %v: it has applied %d of %d (%v)", limit, applied, index, err)
		}
	}
}

// RemoveVoter takes a node's vote. prev is as for AddVoters. A leader should hand leadership over before it removes itself.
func (c *Consensus) RemoveVoter(ctx context.Context, id topology.NodeID, prev uint64) error {
	v := c.vote()
	if v == nil || !c.IsLeader() {
		return fmt.Errorf("remove voter %s: %w", id, ErrNotLeader)
	}
	s, ok := c.State().Server(id)
	if !ok {
		return fmt.Errorf("remove voter %s: it does not vote", id)
	}
	if _, err := c.await(ctx, v, v.raft.RemoveServer(raft.ServerID(s), prev, changeWait)); err != nil {
		return fmt.Errorf("remove voter %s: %w", s, err)
	}
	return nil
}

// Answered returns when a voter last answered this node's raft. lost says that the voter has started again without its store:
// its vote never comes back.
func (c *Consensus) Answered(id topology.NodeID) (at time.Time, lost bool) {
	v := c.vote()
	s, ok := c.State().Server(id)
	if v == nil || !ok {
		return time.Time{}, false
	}
	a := v.trans.answered(raft.ServerID(s))
	return a.at, a.lost
}

// TransferLeadership makes another voter the leader, within two election timeouts or not at all.
//
// It does not use raft's own transfer. That one refuses all entries until its last call to the next leader has ended, which took
// up to 14 s when the next leader was dead. Here the leader checks that the voter lives and has the log, tells it to start an
// election at once, and goes on leading if the voter does not win. An entry in between only makes the voter lose.
func (c *Consensus) TransferLeadership(ctx context.Context, to topology.NodeID) error {
	v := c.vote()
	if v == nil || !c.IsLeader() {
		return fmt.Errorf("transfer leadership to %s: %w", to, ErrNotLeader)
	}
	s, ok := c.State().Server(to)
	if !ok {
		return fmt.Errorf("transfer leadership to %s: it is no voter", to)
	}
	id := raft.ServerID(s)
	if err := c.awaitCaughtUp(ctx, to, id, v.raft.LastIndex(), handOverWait); err != nil {
		return fmt.Errorf("transfer leadership to %s: %w", id, err)
	}
	if err := v.trans.TimeoutNow(id, raft.ServerAddress(s), v.trans.timeoutNow(), &raft.TimeoutNowResponse{}); err != nil {
		return fmt.Errorf("transfer leadership to %s: %w", id, err)
	}
	for until := time.Now().Add(handOverWait); v.elected(); {
		if time.Now().After(until) {
			return fmt.Errorf("transfer leadership to %s: it is not elected within %v", id, handOverWait)
		}
		if wait.Sleep(ctx, catchUpAgain) != nil {
			return fmt.Errorf("transfer leadership to %s: %w", id, ctx.Err())
		}
	}
	return nil
}

// askToStart makes a node start raft, if it does not run there, and returns the node's server ID and last applied index.
func (c *Consensus) askToStart(ctx context.Context, n topology.NodeID) (id raft.ServerID, applied uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, callWait)
	defer cancel()
	conn, err := c.net.Open(ctx, n, "", StreamRaft)
	if err != nil {
		return "", 0, fmt.Errorf("open: %w", err)
	}
	defer conn.Close()
	out, err := exchange(conn, callWait, request{Start: true, Began: c.State().Began}, nil)
	switch {
	case err != nil:
		return "", 0, fmt.Errorf("ask it to start raft: %w", err)
	case out.Err != "":
		return "", 0, fmt.Errorf("ask it to start raft: %s", out.Err)
	case out.Behind:
		return "", out.Applied, errCatchingUp
	}
	return out.Server, out.Applied, nil
}

// HandleRaft serves the calls of another voter, one at a time, until the stream ends. It closes the stream.
func (c *Consensus) HandleRaft(ctx context.Context, from topology.NodeID, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	for {
		var in request
		if err := readFrame(conn, frameBytesMax, &in); err != nil {
			if err != io.EOF && ctx.Err() == nil {
				c.log.Debug("raft stream ends", "peer", from, "err", err)
			}
			return
		}
		var out response
		var err error
		if in.Snapshot == nil {
			out = c.serveRaft(ctx, from, in)
		} else if out, err = c.receiveSnapshot(ctx, from, conn, in); err != nil {
			if ctx.Err() == nil {
				c.log.Warn("snapshot refused", "peer", from, "bytes", in.Snapshot.Size, "err", err)
			}
			return
		}
		if err := conn.SetWriteDeadline(time.Now().Add(appendWait)); err != nil {
			return
		}
		if err := writeFrame(conn, out); err != nil {
			return
		}
	}
}

// receiveSnapshot reads the State that follows a call, and serves the call. Raft would stand still meanwhile. An error ends the stream.
func (c *Consensus) receiveSnapshot(ctx context.Context, from topology.NodeID, conn net.Conn, in request) (out response, err error) {
	size := in.Snapshot.Size
	if size < 0 || size > state.EncodedBytesLimit() {
		return out, fmt.Errorf("%d bytes is the most", state.EncodedBytesLimit())
	}
	v := c.vote()
	if v == nil || v.id != in.To || nodeOf(raft.ServerID(in.sender())) != from || in.check() != nil { // It is refused in any case.
		_, err = io.CopyN(io.Discard, transfer{conn: conn}, size)
	} else {
		if size > largeBytes {
			v.catchUp.beginSnapshot()
			defer func() { v.catchUp.endSnapshot(out.Snapshot != nil && out.Snapshot.Success) }()
		}
		if in.state, err = c.receive(transfer{conn: conn}, size); err == nil {
			defer c.store.unprepare(in.state)
			err = c.store.prepare(in.state)
		}
	}
	if errors.Is(err, state.ErrCannotApply) {
		c.stop(err)
	}
	if err != nil {
		return out, err
	}
	return c.serveRaft(ctx, from, in), conn.SetReadDeadline(time.Time{})
}

func (c *Consensus) serveRaft(ctx context.Context, from topology.NodeID, in request) response {
	if in.Start {
		return c.startFor(ctx, from, in.Began)
	}
	if in.TestDisk || in.Resigns != "" {
		return c.serveSickLeader(from, in)
	}
	if nodeOf(raft.ServerID(in.sender())) != from {
		return response{Err: fmt.Sprintf("node %s calls as server %s", from, in.sender())}
	}
	if err := in.check(); err != nil {
		return response{Err: err.Error()}
	}
	v := c.vote()
	switch {
	case v != nil:
		return v.serve(in)
	case c.Server() == Server(in.To):
		return response{Err: errNotRunning.Error()} // the node starts or stops
	}
	return response{Err: errNoVote.Error()}
}

// startFor starts raft for a voter that asks for it.
func (c *Consensus) startFor(ctx context.Context, from topology.NodeID, began uint64) response {
	if s := c.State(); !s.Votes(from) || s.Began != began {
		return response{Err: fmt.Sprintf("%s is no voter as far as this node knows", from)}
	}
	ctx, cancel := context.WithTimeout(ctx, callWait)
	defer cancel()
	reply := make(chan response, 1)
	select {
	case c.starts <- reply:
		return <-reply // Run answers at once
	case <-ctx.Done():
		return response{Err: "this node is busy or stopped"}
	}
}
