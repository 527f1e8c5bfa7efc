package raftnode

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/state"
	"weir/internal/base/rto"
)

// The methods in this file change raft's configuration, one server at a time, and work only on the leader. Each waits for
// the commit, and returns the index of its entry. prevIndex is the index of the last change that the caller knows. If it is
// out of date, nothing changes.

// configChangeTimeout returns how long a membership change may wait in raft's queue.
func (v *Voter) configChangeTimeout() time.Duration {
	return rto.Operation{Base: time.Second, Writes: 3}.Timeout(v.transport.latencies.Slowest(), 0)
}

// ErrFailedProbation means that a new voter failed during its probation, the time until its promotion is committed.
var ErrFailedProbation = errors.New("it failed before its vote was committed")

// AddLearner starts to replicate the log to a server, without giving it a vote.
func (v *Voter) AddLearner(server state.Server, prevIndex uint64) (uint64, error) {
	return v.awaitConfig(v.raft.AddNonvoter(raft.ServerID(server), raft.ServerAddress(server), prevIndex, v.configChangeTimeout()))
}

// Remove removes a voter or a learner.
func (v *Voter) Remove(server state.Server, prevIndex uint64) (uint64, error) {
	return v.awaitConfig(v.raft.RemoveServer(raft.ServerID(server), prevIndex, v.configChangeTimeout()))
}

// Promote turns a learner that has caught up into a voter.
//
// A promotion that makes the number of voters even raises the quorum, so the server is put on probation (voterProbation).
//
// The raft library can miss the new voter's first ack, and heartbeats do not repeat it. If the change takes long, Promote
// therefore appends an empty entry (a Barrier), whose ack commits the change too.
func (v *Voter) Promote(server state.Server, prevIndex uint64) (uint64, error) {
	id := raft.ServerID(server)
	term, onProbation := v.raft.CurrentTerm(), v.raisesQuorum(id)
	if onProbation {
		v.transport.probation.start(id, term)
		defer v.transport.probation.clear()
	}
	f := v.raft.AddVoter(id, raft.ServerAddress(id), prevIndex, v.configChangeTimeout())
	defer time.AfterFunc(v.configChangeTimeout(), func() { v.raft.Barrier(0) }).Stop()
	if v.awaitFuture(f) == nil && onProbation { // awaitConfig reports the errors
		// Commit one more entry under the new quorum. Raft may have committed the change itself under the old one, as it
		// always does with a single voter.
		_ = v.Flush()
	}
	// End the probation. That fails if the server has failed in the meantime.
	if !v.transport.probation.tryPass() {
		// The leader has acked entries on the server's behalf, which is safe only as long as the other voters stay the same. The
		// next membership change must therefore be this removal. It has no timeout, and fails only if the term ends.
		_, err := v.awaitConfig(v.raft.RemoveServer(id, 0, 0))
		return 0, errors.Join(ErrFailedProbation, err)
	}
	return v.awaitConfig(f)
}

// RemoveStaleLearners removes the learners left over from earlier attempts, except those in keep.
func (v *Voter) RemoveStaleLearners(keep []state.Server, prevIndex uint64) (uint64, error) {
	f := v.raft.GetConfiguration()
	if err := f.Error(); err != nil {
		return 0, err
	}
	for _, s := range f.Configuration().Servers {
		if s.Suffrage == raft.Voter || slices.Contains(keep, state.Server(s.ID)) {
			continue
		}
		var err error
		if prevIndex, err = v.Remove(state.Server(s.ID), prevIndex); err != nil {
			return 0, fmt.Errorf("remove %s, which did not catch up: %w", s.ID, err)
		}
	}
	return prevIndex, nil
}

// awaitConfig waits until a membership change has been applied and published, and returns its index.
func (v *Voter) awaitConfig(f raft.IndexFuture) (uint64, error) {
	if err := v.awaitFuture(f); err != nil {
		return 0, err
	}
	return f.Index(), nil
}

// inRaftConfig reports whether this server is a voter in raft's latest configuration, committed or not.
func (v *Voter) inRaftConfig() bool {
	f := v.raft.GetConfiguration()
	return f.Error() == nil && configHasVoter(f.Configuration(), v.id)
}

func configHasVoter(c raft.Configuration, id raft.ServerID) bool {
	return slices.ContainsFunc(c.Servers, func(s raft.Server) bool { return s.ID == id && s.Suffrage == raft.Voter })
}
