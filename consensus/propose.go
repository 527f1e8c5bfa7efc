package consensus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"weir/consensus/internal/wire"
	"weir/consensus/state"
	"weir/internal/base/rto"
	"weir/internal/base/wait"
	"weir/topology"
)

const (
	// proposeTimeout is how long Propose tries to find a leader. It is long enough for several elections.
	proposeTimeout = 3 * time.Second
	// proposeRetryDelay is the pause before Propose tries all voters again.
	proposeRetryDelay = 50 * time.Millisecond
	// proposeDialTimeout limits the opening of a stream, so a dead leader is skipped after this time. It is enough to set up
	// a new connection at a round-trip time of 100 ms.
	proposeDialTimeout = 500 * time.Millisecond
	// proposeCallTimeout is how long a node may take to handle a forwarded proposal.
	proposeCallTimeout = time.Second
	// deposedLeaderGrace is how long a leader that has been replaced still gets to respond to a forwarded proposal, counted
	// from the start of the call.
	deposedLeaderGrace = 100 * time.Millisecond
	// minProposeBackoff and maxProposeBackoff bound the pause between two attempts of ProposeUntil.
	minProposeBackoff = 100 * time.Millisecond
	maxProposeBackoff = 5 * time.Second
)

var (
	awaitProposeDial = rto.Operation{Base: proposeDialTimeout, RoundTrips: 2}
	// A forwarded command may wait for the previous entry on the leader, on the path and on the follower.
	awaitForwarded = rto.Operation{Base: proposeCallTimeout, RoundTrips: 3, Writes: 4}
)

// proposeRequest carries a command that is forwarded to the leader.
type proposeRequest struct {
	Command json.RawMessage `json:"command"`
}

// proposeResponse is the result of a proposeRequest. The zero value means that the leader has applied the command.
type proposeResponse struct {
	// NotLeader means that this node could not commit the command, so the proposer must try another one.
	NotLeader bool `json:"not_leader,omitempty"`
	// Refused is the reason why the command was rejected. It is never a failure of the responding node.
	Refused string `json:"refused,omitempty"`
}

// Propose appends a command to the replicated log. It may be called on any node, and forwards the command to the
// leader. It returns:
//
//   - nil once the leader has applied the command.
//   - A Rejection if the state machine rejects the command.
//   - ErrNoLeader if no leader is found within 3 s, or before ctx is done. An overload extends that time to 6.5 s, and
//     slow disks or long paths to at most 20 s. The command may still have been appended.
//
// Every command is safe to propose twice. On the leader, Propose waits for an appended command even after ctx is done.
func (c *Consensus) Propose(ctx context.Context, cmd state.Command) error {
	// Tests and the simulator can intercept proposals.
	if c.hooks != nil && c.hooks.Propose != nil {
		return c.hooks.Propose(ctx, cmd, c.proposePreferringPatches)
	}
	return c.proposePreferringPatches(ctx, cmd)
}

func (c *Consensus) proposeWithRetry(ctx context.Context, cmd state.Command) error {
	b, err := json.Marshal(cmd)
	if err != nil {
		return fmt.Errorf("propose %s: %w", cmd.Kind, err)
	}
	if len(b) > state.EntryBytesMax {
		return fmt.Errorf("propose %s: it holds %d bytes; the limit is %d", cmd.Kind, len(b), state.EntryBytesMax)
	}
	ctx, cancel := rto.WithTimeout(ctx, func() time.Duration { return c.electionWait(proposeTimeout) })
	defer cancel()
	timeouts := make(map[state.Server]int)
	for {
		changed := c.Changed()
		err := c.proposeOnce(ctx, b, timeouts)
		if err == nil {
			return nil
		}
		if !errors.Is(err, ErrNoLeader) {
			return fmt.Errorf("propose %s: %w", cmd.Kind, err)
		}
		c.hooks.reportRareBranch("a proposal waits for a leader") // coverage for the simulator
		select {
		case <-ctx.Done():
			return fmt.Errorf("propose %s: %w", cmd.Kind, err)
		case <-changed: // There may be a new leader.
		case <-time.After(proposeRetryDelay):
		}
	}
}

// ProposeUntil proposes a command repeatedly, with backoff, until done reports that the local State shows its effect,
// or until ctx is done.
func (c *Consensus) ProposeUntil(ctx context.Context, cmd state.Command, done func(*state.State) bool) error {
	for backoff := (wait.Backoff{Min: minProposeBackoff, Max: maxProposeBackoff}); ; {
		// Moved returns a channel that is closed at the next change of the State, unless that change only advances checkpoints.
		changed := c.Moved()
		if done(c.State()) {
			return nil
		}
		if err := c.Propose(ctx, cmd); err != nil {
			c.log.Debug("proposal failed, retrying", "err", err)
			if _, rejected := errors.AsType[state.Rejection](err); rejected {
				changed = nil // A rejected command is a log entry too, and would trigger an immediate retry.
			}
		}
		select {
		case <-changed:
		case <-time.After(backoff.Next()):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// proposeOnce tries this node, then the last known leader, and then the other voters. timeouts counts, for each voter,
// the calls with this command that it has not responded to in time.
func (c *Consensus) proposeOnce(ctx context.Context, encoded []byte, timeouts map[state.Server]int) error {
	err := c.proposeLocally(encoded)
	if !errors.Is(err, ErrNotLeader) {
		return err
	}
	s := c.State()
	lastErr := ErrNoLeader
	for _, server := range serversLeaderFirst(s) {
		if server.Node() == c.id {
			continue
		}
		failures := timeouts[server]
		callCtx, cancel := rto.WithTimeout(ctx, func() time.Duration { return awaitForwarded.Timeout(c.voterLatency(), failures) })
		resp, err := c.forwardProposal(callCtx, server, encoded)
		if callCtx.Err() != nil {
			timeouts[server]++
		}
		cancel()
		switch {
		case err != nil && c.State().Term != s.Term:
			return fmt.Errorf("%w (%s: %v)", ErrNoLeader, server.Node(), err) // The next attempt starts with the new leader.
		case err != nil:
			lastErr = fmt.Errorf("%w (%s: %v)", ErrNoLeader, server.Node(), err)
		case resp.Refused != "":
			return state.Rejection(resp.Refused)
		case !resp.NotLeader:
			return nil
		}
	}
	return lastErr
}

func serversLeaderFirst(s *state.State) []state.Server {
	return slices.SortedStableFunc(slices.Values(s.Servers), func(a, b state.Server) int {
		return boolToInt(b.Node() == s.Leader) - boolToInt(a.Node() == s.Leader)
	})
}

// forwardProposal sends an encoded command to a voter, and returns its response.
func (c *Consensus) forwardProposal(ctx context.Context, s state.Server, encoded []byte) (proposeResponse, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer c.cancelOnNewLeader(ctx, s.Node(), cancel)()
	openCtx, cancelOpen := context.WithTimeout(ctx, awaitProposeDial.Timeout(c.latencies.Slowest(s.Node()), 0))
	conn, err := c.net.Open(openCtx, s.Node(), "", StreamPropose) // With an empty address, the node is found by its ID.
	cancelOpen()
	if err != nil {
		return proposeResponse{}, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() {
		if c, ok := conn.(interface{ Reset() }); ok {
			c.Reset() // After a mere Close, the proposal could still arrive when the caller has given up.
		}
		conn.Close()
	})()
	if err := wire.WriteFrame(conn, proposeRequest{encoded}); err != nil {
		return proposeResponse{}, err
	}
	var resp proposeResponse
	err = wire.ReadFrame(conn, wire.MaxFrameBytes, &resp)
	return resp, err
}

// cancelOnNewLeader cancels a call to target once a different node is elected. A dead leader would otherwise block the
// call for all of proposeCallTimeout. The call is safe during its first deposedLeaderGrace, so that a live leader which is
// just handing over its leadership has time to respond. The caller must call stop.
func (c *Consensus) cancelOnNewLeader(ctx context.Context, target topology.NodeID, cancel func()) (stop func()) {
	term, done := c.State().Term, make(chan struct{})
	timer := time.AfterFunc(deposedLeaderGrace, func() { // returns when ctx is done
		defer close(done)
		defer cancel()
		_ = wait.Until(ctx, c.Changed, func() bool { // The call is cancelled either way.
			s := c.State()
			return s.Term > term && s.Leader != target
		})
	})
	return func() {
		if !timer.Stop() {
			cancel()
			<-done
		}
	}
}

// proposeLocally appends an encoded command to the log and waits until it is applied. It returns ErrNotLeader unless
// this node is the leader.
func (c *Consensus) proposeLocally(encoded []byte) error {
	v := c.currentVoter() // this node's Raft instance; nil on an observer
	if v == nil || !c.IsLeader() || c.handingOver.Load() {
		return ErrNotLeader
	}
	// A log that was stored by release 0.1.0 or 0.2.0 is migrated before its first new command. Only the replay of stored
	// entries thus happens at feature version 0.
	if c.State().FeatureVersion < state.BaselineFeatureVersion {
		raise, _ := json.Marshal(state.RaiseFeatureVersion(state.BaselineFeatureVersion)) // cannot fail: the command has only numbers and strings
		if err := v.Apply(raise); err != nil {
			return err
		}
	}
	err := v.Apply(encoded)
	// Raft would tell the followers of the commit only with the next entry, or after a delay. A client may be waiting to see
	// the command on another node, so wake the loop that tells them immediately.
	if err == nil && needsCommitBroadcast(encoded) {
		wait.Notify(c.commandCommitted)
	}
	return err
}

// HandlePropose serves a StreamPropose stream. It reads one proposal from another node, appends it if this node is the
// leader, responds, and closes the stream.
func (c *Consensus) HandlePropose(ctx context.Context, from topology.NodeID, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := conn.SetDeadline(time.Now().Add(c.queryTimeout(watchTarget{id: from}, proposeTimeout, 0))); err != nil {
		return // The stream is closed.
	}
	var req proposeRequest
	if err := wire.ReadFrame(conn, 2*state.EntryBytesMax, &req); err != nil {
		c.log.Debug("cannot read a proposal", "peer", from, "err", err)
		return
	}
	var resp proposeResponse
	err := c.proposeForPeer(req.Command)
	if rejection, isRejected := errors.AsType[state.Rejection](err); isRejected {
		resp.Refused = string(rejection)
	} else if err != nil { // This node does not lead, or has failed, as when its disk does.
		c.log.Debug("cannot commit a proposal", "peer", from, "err", err)
		resp.NotLeader = true
	}
	_ = conn.SetWriteDeadline(time.Now().Add(proposeTimeout)) // On a closed stream, the write fails too.
	if err := wire.WriteFrame(conn, resp); err != nil {
		c.log.Debug("cannot respond to a proposal", "peer", from, "err", err)
	}
}

// proposeForPeer validates a command from a peer and appends it. The validation is essential, because a log entry that
// cannot be applied stops every node. The error is a Rejection if, and only if, the command is at fault.
func (c *Consensus) proposeForPeer(encoded []byte) error {
	var cmd state.Command
	if err := json.Unmarshal(encoded, &cmd); err != nil {
		return state.Rejection(fmt.Sprintf("decode proposal: %v", err))
	}
	if len(encoded) > state.EntryBytesMax {
		return state.Rejection(fmt.Sprintf("the proposal holds %d bytes; the limit is %d", len(encoded), state.EntryBytesMax))
	}
	if err := state.CheckProposal(cmd); err != nil {
		return state.Rejection(err.Error())
	}
	return c.proposeLocally(encoded)
}
