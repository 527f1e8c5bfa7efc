package consensus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/topology"
)

const (
	// proposeWait is how long Propose looks for a leader. Several elections fit into it.
	proposeWait = 3 * time.Second
	// proposeAgain is the pause before Propose asks the voters again.
	proposeAgain = 50 * time.Millisecond
	// proposeOpen is how long a node may take to open a stream. A dead leader is skipped after this time. It is enough for a
	// handshake and a greeting with a round trip of 100 ms.
	proposeOpen = 500 * time.Millisecond
	// proposeCall is how long a node may take to carry out a proposal.
	proposeCall = time.Second
	// proposeOverdue is how long it may take if another node is elected meanwhile.
	proposeOverdue = 100 * time.Millisecond
	// untilMin and untilMax are the pauses of ProposeUntil between two tries.
	untilMin = 100 * time.Millisecond
	untilMax = 5 * time.Second
)

// proposal is a command sent to the leader.
type proposal struct {
	Command json.RawMessage `json:"command"`
}

// outcome is the answer to a proposal. If it is empty, the leader has applied the command.
type outcome struct {
	NotLeader bool   `json:"not_leader,omitempty"`
	Refused   string `json:"refused,omitempty"`
}

// Propose puts a command into the log, through the leader on any node. It returns nil after the leader has applied the command,
// a Refusal if the State refuses it, and ErrNoLeader if there is no leader within 3 s or before ctx is done. After ErrNoLeader the
// command may still be in the log. Every command may be proposed twice. Propose may return up to an election after ctx is done.
func (c *Consensus) Propose(ctx context.Context, cmd Command) error {
	if c.hooks != nil && c.hooks.Propose != nil {
		return c.hooks.Propose(ctx, cmd, c.proposeAnywhere)
	}
	return c.proposeAnywhere(ctx, cmd)
}

func (c *Consensus) proposeAnywhere(ctx context.Context, cmd Command) error {
	cmd, err := c.screen(ctx, cmd)
	if err != nil {
		return fmt.Errorf("propose %s: %w", cmd.Kind, err)
	}
	b, err := json.Marshal(cmd)
	if err != nil {
		return fmt.Errorf("propose %s: %w", cmd.Kind, err)
	}
	if len(b) > state.EntryBytesMax {
		return fmt.Errorf("propose %s: it holds %d bytes, %d is the most", cmd.Kind, len(b), state.EntryBytesMax)
	}
	ctx, cancel := context.WithTimeout(ctx, proposeWait)
	defer cancel()
	for {
		changed := c.Changed()
		err := c.proposeOnce(ctx, b)
		if err == nil {
			return nil
		}
		if !errors.Is(err, ErrNoLeader) {
			return fmt.Errorf("propose %s: %w", cmd.Kind, err)
		}
		c.hooks.sometimes("a proposal waits for a leader")
		select {
		case <-ctx.Done():
			return fmt.Errorf("propose %s: %w", cmd.Kind, err)
		case <-changed: // it may have a leader
		case <-time.After(proposeAgain):
		}
	}
}

// ProposeUntil proposes a command until done reports that the State shows its effect, or ctx is done.
func (c *Consensus) ProposeUntil(ctx context.Context, cmd Command, done func(*State) bool) error {
	for pause := (wait.Backoff{Min: untilMin, Max: untilMax}); ; {
		changed := c.Moved()
		if done(c.State()) {
			return nil
		}
		if err := c.Propose(ctx, cmd); err != nil {
			c.log.Debug("propose again later", "err", err)
			if _, refused := errors.AsType[Refusal](err); refused {
				changed = nil // the refusal itself has moved the State
			}
		}
		select {
		case <-changed:
		case <-time.After(pause.Next()):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// proposeOnce asks this node, then the last leader, then the other voters.
func (c *Consensus) proposeOnce(ctx context.Context, b []byte) error {
	err := c.proposeHere(b)
	if !errors.Is(err, ErrNotLeader) {
		return err
	}
	s := c.State()
	last := ErrNoLeader
	for _, server := range leaderFirst(s) {
		if server.Node() == c.id {
			continue
		}
		v, err := c.proposeAt(ctx, server, b)
		switch {
		case err != nil && c.State().Term != s.Term:
			return fmt.Errorf("%w (%s: %v)", ErrNoLeader, server.Node(), err) // The next round begins with the new leader.
		case err != nil:
			last = fmt.Errorf("%w (%s: %v)", ErrNoLeader, server.Node(), err)
		case v.Refused != "":
			return Refusal(v.Refused)
		case !v.NotLeader:
			return nil
		}
	}
	return last
}

func leaderFirst(s *State) []Server {
	return slices.SortedStableFunc(slices.Values(s.Servers), func(a, b Server) int {
		return toInt(b.Node() == s.Leader) - toInt(a.Node() == s.Leader)
	})
}

func (c *Consensus) proposeAt(ctx context.Context, s Server, b []byte) (outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, proposeCall)
	defer cancel()
	defer c.cancelIfReplaced(ctx, s.Node(), cancel)()
	openCtx, opened := context.WithTimeout(ctx, proposeOpen)
	conn, err := c.net.Open(openCtx, s.Node(), "", StreamPropose)
	opened()
	if err != nil {
		return outcome{}, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() {
		if c, ok := conn.(interface{ Reset() }); ok {
			c.Reset() // Close would have the proposal arrive late, when the caller has given up
		}
		conn.Close()
	})()
	if err := writeFrame(conn, proposal{b}); err != nil {
		return outcome{}, err
	}
	var v outcome
	err = readFrame(conn, frameBytesMax, &v)
	return v, err
}

// cancelIfReplaced cancels a slow call to a node once another node is elected. A dead leader would hold the call for all of proposeCall.
// A leader that hands over answers within proposeOverdue. The caller must call stop.
func (c *Consensus) cancelIfReplaced(ctx context.Context, called topology.NodeID, cancel func()) (stop func()) {
	term, done := c.State().Term, make(chan struct{})
	timer := time.AfterFunc(proposeOverdue, func() { // ended by ctx
		defer close(done)
		defer cancel()
		_ = wait.Until(ctx, c.Changed, func() bool { // the call ends either way
			s := c.State()
			return s.Term > term && s.Leader != called
		})
	})
	return func() {
		if !timer.Stop() {
			cancel()
			<-done
		}
	}
}

// proposeHere puts b into the log if this node leads, else it returns ErrNotLeader.
func (c *Consensus) proposeHere(b []byte) error {
	v := c.vote()
	if v == nil || !c.IsLeader() {
		return ErrNotLeader
	}
	f := v.raft.Apply(b, callWait)
	switch err := v.resultOf(f); {
	case err == nil:
		if refused, _ := f.Response().(error); refused != nil {
			return Refusal(refused.Error())
		}
		if isAwaited(b) {
			wait.Notify(c.committed)
		}
		return nil
	case errors.Is(err, raft.ErrNotLeader):
		return ErrNotLeader
	case errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrLeadershipTransferInProgress),
		errors.Is(err, raft.ErrRaftShutdown), errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("%w (%v)", ErrNoLeader, err)
	default:
		return err
	}
}

// HandlePropose carries out one proposal of another node if this one leads, and closes the stream.
func (c *Consensus) HandlePropose(ctx context.Context, from topology.NodeID, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := conn.SetDeadline(time.Now().Add(proposeWait)); err != nil {
		return // it is closed
	}
	var p proposal
	if err := readFrame(conn, 2*state.EntryBytesMax, &p); err != nil {
		c.log.Debug("proposal is not read", "peer", from, "err", err)
		return
	}
	var v outcome
	switch err := c.proposeFor(ctx, p.Command); {
	case errors.Is(err, ErrNotLeader), errors.Is(err, ErrNoLeader):
		v.NotLeader = true
	case err != nil:
		v.Refused = err.Error()
	}
	if err := writeFrame(conn, v); err != nil {
		c.log.Debug("proposal is not answered", "peer", from, "err", err)
	}
}

// proposeFor checks a peer's command before it reaches the log, where a command that no node can apply would stop all nodes.
func (c *Consensus) proposeFor(ctx context.Context, b []byte) error {
	var cmd Command
	if err := json.Unmarshal(b, &cmd); err != nil {
		return fmt.Errorf("decode proposal: %w", err)
	}
	if len(b) > state.EntryBytesMax {
		return fmt.Errorf("the proposal holds %d bytes, %d is the most", len(b), state.EntryBytesMax)
	}
	if err := state.CheckProposal(cmd); err != nil {
		return err
	}
	if !c.IsLeader() {
		return ErrNotLeader
	}
	screened, err := c.screen(ctx, cmd) // an older program has not done that
	if err == nil && screened.Pipeline != cmd.Pipeline {
		b, err = json.Marshal(screened)
	}
	if err != nil {
		return err
	}
	return c.proposeHere(b)
}

// screen returns the command to propose in place of cmd, or a Refusal.
func (c *Consensus) screen(ctx context.Context, cmd Command) (Command, error) {
	s := c.State()
	if s.Rules > 0 || c.firstRelease == nil {
		return cmd, nil
	}
	return state.Screen(s, cmd, func() []topology.NodeID { return c.firstRelease(ctx, s) })
}
