package consensus

import (
	"errors"
	"io"

	"weir/consensus/state"

	"github.com/hashicorp/raft"
)

// fsm applies the log on a voter. Raft calls it in one goroutine.
type fsm struct {
	applying turn // guards state and reached
	state    *State
	reached  uint64 // the last entry from raft; a State from the leader may be ahead of it
	grown    growth

	publish func(*State, *state.Entry, []Election) // as Consensus.publish
	broken  func(error)
}

var _ raft.ConfigurationStore = (*fsm)(nil)

// Apply returns nil, or an error if the command is refused.
func (f *fsm) Apply(l *raft.Log) any {
	return f.apply(&state.Entry{Index: l.Index, Term: l.Term, Command: l.Data})
}

// StoreConfiguration puts a change of voters into the State, so that watchers see it.
func (f *fsm) StoreConfiguration(index uint64, c raft.Configuration) { f.apply(entryOf(index, c)) }

func entryOf(index uint64, c raft.Configuration) *state.Entry {
	e := &state.Entry{Index: index}
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter {
			e.Servers = append(e.Servers, Server(s.ID))
		}
	}
	return e
}

func (f *fsm) apply(e *state.Entry) any {
	defer f.applying.take()()
	f.grown.add(len(e.Command))
	if f.reached = e.Index; e.Index <= f.state.Index {
		return nil // the State from the leader has it
	}
	next, refused, err := state.Next(f.state, e)
	if err != nil {
		f.broken(err)
		return err
	}
	f.state = next
	f.publish(next, e, nil)
	return refused
}

func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	s, err := f.toSave()
	return snapshot{s}, err
}

// toSave returns the State after the last entry from raft.
func (f *fsm) toSave() (*State, error) {
	defer f.applying.take()()
	if f.reached < f.state.Index {
		return nil, errors.New("the state is ahead of the log")
	}
	f.grown.reset()
	return f.state, nil
}

func (f *fsm) Restore(r io.ReadCloser) error {
	defer r.Close()
	snap, err := opened(r)
	if err != nil {
		return err
	}
	defer f.applying.take()()
	s := snap.state
	f.grown.reset()
	f.state, f.reached = s, s.Index
	f.publish(s, nil, nil)
	return nil
}

type snapshot struct{ state *State }

func (s snapshot) Persist(sink raft.SnapshotSink) error {
	sink.(*snapshotSink).state = s.state
	return nil // raft closes the sink
}

func (s snapshot) Release() {}
