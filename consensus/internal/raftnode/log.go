package raftnode

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"weir/consensus/state"
)

// The errors of Apply, which package consensus documents.
var (
	ErrNoLeader  = errors.New("there is no leader, try again later")
	ErrNotLeader = errors.New("this node is not the leader")
)

// Apply appends an encoded command to the log, and waits until it is applied. It returns a state.Rejection if the state
// machine rejects the command. After ErrNoLeader, the command may still commit.
func (v *Voter) Apply(encoded []byte) error {
	f := v.raft.Apply(encoded, awaitMainLoop.Timeout(v.transport.latencies.Slowest(), 0))
	switch err := v.awaitFuture(f); {
	case err == nil:
		result, _ := f.Response().(error)
		if result == nil || errors.Is(result, state.ErrCannotApply) { // The latter stops this node, and is no rejection.
			return result
		}
		return state.Rejection(result.Error())
	case errors.Is(err, raft.ErrNotLeader):
		return ErrNotLeader
	case errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrLeadershipTransferInProgress),
		errors.Is(err, raft.ErrRaftShutdown), errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("%w (%v)", ErrNoLeader, err)
	default:
		return err
	}
}

// Flush waits until the entries that raft has taken so far are applied.
func (v *Voter) Flush() error { return v.awaitFuture(v.raft.Barrier(0)) }

// LastIndex returns the index of the last stored entry, committed or not.
func (v *Voter) LastIndex() uint64 { return v.raft.LastIndex() }

// AppliedIndex returns the index of the last entry that raft has passed on to be applied.
func (v *Voter) AppliedIndex() uint64 { return v.raft.AppliedIndex() }

// SendCommitIndex sends the commit index to a voter in an empty AppendEntries RPC, if this server still leads in term. It
// must have committed an entry in that term. Raft sends the same RPC later anyway, so it is harmless if this one arrives
// late or as a duplicate.
func (v *Voter) SendCommitIndex(to state.Server, term uint64) {
	index := v.raft.CommitIndex()
	// The request below states that the entry at index is from term. If this node has lost the leadership in the meantime,
	// that entry may come from a later leader, and the statement would be false.
	if !v.IsLeader() || v.raft.CurrentTerm() != term {
		return
	}
	req := raft.AppendEntriesRequest{
		RPCHeader: v.transport.header(), Term: term, PrevLogTerm: term, PrevLogEntry: index, LeaderCommitIndex: index,
	}
	_ = v.transport.sendAppend(raft.ServerID(to), &req, new(raft.AppendEntriesResponse)) // If this fails, raft notifies the voter later.
}

// WithUnappliedEntries returns the result of applying all later entries in the log to s, committed or not.
func (v *Voter) WithUnappliedEntries(s *state.State) (*state.State, error) {
	last, err := v.logs.LastIndex()
	for i := s.Index + 1; err == nil && i <= last; i++ {
		var l raft.Log
		if err = v.logs.GetLog(i, &l); errors.Is(err, raft.ErrLogNotFound) {
			return s, nil // The log of a new voter starts at a later index.
		} else if err != nil {
			break
		}
		if l.Term < s.Term {
			return s, nil // The State already includes entries of a later leader, which have replaced the rest of this log.
		}
		e := &state.Entry{Index: l.Index, Term: l.Term, Command: l.Data}
		switch l.Type {
		case raft.LogCommand:
		case raft.LogConfiguration:
			e = configurationEntry(l.Index, raft.DecodeConfiguration(l.Data))
		default:
			continue
		}
		s, _, err = state.Next(s, e)
	}
	if err != nil {
		return nil, fmt.Errorf("read the log beyond the state: %w", err)
	}
	return s, nil
}
