package raftnode

import (
	"errors"
	"io"

	"github.com/hashicorp/raft"

	"weir/consensus/state"
	"weir/internal/base/wait"
)

// raftFSM adapts the pure state machine of package state to raft.FSM. It applies committed entries on a voter, and
// publishes each resulting State to the rest of the node. Raft calls it from a single goroutine.
type raftFSM struct {
	// applyLock guards state, lastIndex and applyErr. Its Acquire method locks it, and returns the function that unlocks it.
	applyLock wait.Mutex
	state     *state.State
	// lastIndex is the index of the last entry that raft delivered. state can be ahead of it. A node that finds its State to
	// differ from the leader's, as can happen when releases are mixed, replaces it with a copy of the leader's State, which may
	// include later entries.
	lastIndex     uint64
	sinceSnapshot logGrowth // the number and size of the entries applied since the last snapshot
	applyErr      error     // set if an entry could not be applied; a snapshot would hide that entry from the next start

	publish func(*state.State, *state.Entry) // Config.Publish
	onFatal func(error)                      // Config.OnFatal
}

var _ raft.ConfigurationStore = (*raftFSM)(nil)

// Apply returns nil, or an error if the state machine rejects the command.
func (f *raftFSM) Apply(l *raft.Log) any {
	return f.apply(&state.Entry{Index: l.Index, Term: l.Term, Command: l.Data})
}

// StoreConfiguration records a membership change in the State, so that observers, which do not run raft, see it too.
func (f *raftFSM) StoreConfiguration(index uint64, c raft.Configuration) {
	f.apply(configurationEntry(index, c))
}

// configurationEntry converts a raft configuration to an entry that lists its voters.
func configurationEntry(index uint64, c raft.Configuration) *state.Entry {
	e := &state.Entry{Index: index}
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter {
			e.Servers = append(e.Servers, state.Server(s.ID))
		}
	}
	return e
}

func (f *raftFSM) apply(e *state.Entry) any {
	defer f.applyLock.Acquire()()
	f.sinceSnapshot.add(len(e.Command))
	if f.lastIndex = e.Index; e.Index <= f.state.Index {
		return nil // The State copied from the leader already includes this entry.
	}
	next, rejection, err := state.Next(f.state, e)
	if err != nil {
		f.applyErr = err
		f.onFatal(err)
		return err
	}
	f.state = next
	f.publish(next, e)
	return rejection
}

func (f *raftFSM) Snapshot() (raft.FSMSnapshot, error) {
	s, err := f.stateForSnapshot()
	return fsmSnapshot{s}, err
}

// stateForSnapshot returns the State after the last entry that raft delivered. It fails while the State is ahead of the
// log, because raft would label the snapshot with the wrong index.
func (f *raftFSM) stateForSnapshot() (*state.State, error) {
	defer f.applyLock.Acquire()()
	if f.applyErr != nil {
		return nil, f.applyErr
	}
	if f.lastIndex < f.state.Index {
		return nil, errors.New("the state is ahead of the log")
	}
	f.sinceSnapshot.reset()
	return f.state, nil
}

func (f *raftFSM) Restore(r io.ReadCloser) error {
	defer r.Close()
	snap, err := unwrapSnapshot(r)
	if err != nil {
		return err
	}
	defer f.applyLock.Acquire()()
	s := snap.State
	f.sinceSnapshot.reset()
	f.state, f.lastIndex = s, s.Index
	f.publish(s, nil)
	return nil
}

// fsmSnapshot implements raft.FSMSnapshot. A State is immutable, so a snapshot can simply point to it.
type fsmSnapshot struct{ state *state.State }

// Persist hands the pointer to raft's SnapshotSink instead of writing bytes to it. That sink always comes from this
// package's own snapshot store, which takes care of saving the State.
func (s fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	sink.(*snapshotSink).state = s.state
	return nil // raft closes the sink
}

func (s fsmSnapshot) Release() {}

// ReplaceState makes s the State to which later entries are applied. The caller holds Config.ApplyLock.
func (v *Voter) ReplaceState(s *state.State) { v.fsm.state = s }
