package raftnode

import (
	"errors"
	"fmt"
	"testing"

	"weir/consensus/state"
	"weir/internal/base/wait"
)

func TestFSMSkipsEntriesCoveredByState(t *testing.T) {
	f := &raftFSM{applyLock: wait.NewMutex(), state: &state.State{Index: 2, Epoch: 1}, publish: func(*state.State, *state.Entry) {}}
	for index, epoch := range []uint64{1, 1, 2} {
		command := fmt.Appendf(nil, `{"version":1,"kind":"admit","nodes":[{"id":"n%d"}]}`, index)
		f.apply(&state.Entry{Index: uint64(index + 1), Command: command})
		if _, err := f.Snapshot(); f.state.Epoch != epoch || (err != nil) != (index == 0) {
			t.Errorf("after entry %d: epoch %d, want %d; snapshot: %v", index+1, f.state.Epoch, epoch, err)
		}
	}
}

func TestNoSnapshotAfterAnEntryThatCannotBeApplied(t *testing.T) {
	f := &raftFSM{applyLock: wait.NewMutex(), state: new(state.State), onFatal: func(error) {}}
	f.apply(&state.Entry{Index: 1, Command: []byte(`{"version":1,"kind":"shuffle"}`)})
	if _, err := f.Snapshot(); !errors.Is(err, state.ErrCannotApply) {
		t.Errorf("got %v, want %v", err, state.ErrCannotApply)
	}
}
