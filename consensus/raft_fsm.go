package consensus

import (
	"errors"
	"io"

	"weir/consensus/state"

	"github.com/hashicorp/raft"
)

// raftFSM adapts the pure state machine of package state to raft.FSM. It applies committed entries on a voter, and
// publishes each resulting State to the rest of the node. Raft calls it from a single goroutine.
type raftFSM struct {
	// applyLock guards state and lastIndex. Its acquire method locks it, and returns the function that unlocks it.
	applyLock chanMutex
	state     *State
	// lastIndex is the index of the last entry that raft delivered. state can be ahead of it. A node that finds its State to
	// differ from the leader's, as can happen when releases are mixed, replaces it with a copy of the leader's State, which may
	// include later entries.
	lastIndex     uint64
	sinceSnapshot logGrowth // the number and size of the entries applied since the last snapshot

	// publish makes a State the node's current one. Its second argument is the entry that produced the State, or nil for
	// a snapshot. Other callers use the third to pass on another node's record of past leader elections. raftFSM passes nil.
	publish func(*State, *state.Entry, []Election)
	onFatal func(error) // stops the node if an entry cannot be applied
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
			e.Servers = append(e.Servers, Server(s.ID))
		}
	}
	return e
}

func (f *raftFSM) apply(e *state.Entry) any {
	defer f.applyLock.acquire()()
	f.sinceSnapshot.add(len(e.Command))
	if f.lastIndex = e.Index; e.Index <= f.state.Index {
		return nil // The State copied from the leader already includes this entry.
	}
	next, rejection, err := state.Next(f.state, e)
	if err != nil {
		f.onFatal(err)
		return err
	}
	f.state = next
	f.publish(next, e, nil)
	return rejection
}

func (f *raftFSM) Snapshot() (raft.FSMSnapshot, error) {
	s, err := f.stateForSnapshot()
	return fsmSnapshot{s}, err
}

// stateForSnapshot returns the State after the last entry that raft delivered. It fails while the State is ahead of the
// log, because raft would label the snapshot with the wrong index.
func (f *raftFSM) stateForSnapshot() (*State, error) {
	defer f.applyLock.acquire()()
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
	defer f.applyLock.acquire()()
	s := snap.state
	f.sinceSnapshot.reset()
	f.state, f.lastIndex = s, s.Index
	f.publish(s, nil, nil)
	return nil
}

// fsmSnapshot implements raft.FSMSnapshot. A State is immutable, so a snapshot can simply point to it.
type fsmSnapshot struct{ state *State }

// Persist hands the pointer to raft's SnapshotSink instead of writing bytes to it. That sink always comes from this
// package's own snapshot store, which takes care of saving the State.
func (s fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	sink.(*snapshotSink).state = s.state
	return nil // raft closes the sink
}

func (s fsmSnapshot) Release() {}
