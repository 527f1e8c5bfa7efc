package taps

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	clusterstate "weir/consensus/state"
	"weir/internal/state"
	"weir/internal/state/operator"
	"weir/internal/state/store"
	"weir/stream"
	"weir/stream/send"
	"weir/stream/wire"
)

// echoStep is a stateful step that emits its input.
type echoStep struct{}

func (echoStep) Advance(context.Context, *operator.Tx) (bool, error) { return false, nil }

func (echoStep) Apply(_ context.Context, tx *operator.Tx, records []stream.Record) error {
	for _, r := range records {
		tx.Emit(r.Out)
	}
	return nil
}

// withStoredOutput runs test with the two halves of a stateful step that has committed one output record.
func withStoredOutput(t *testing.T, test func(*testing.T, *Reader, state.StepSink)) {
	synctest.Test(t, func(t *testing.T) {
		st := store.OpenInMemory()
		defer st.Close()
		tap, sink, err := operator.New(st, echoStep{}, operator.Config{})
		if err != nil {
			t.Fatal(err)
		}
		defer synctest.Wait()
		defer sink.Close()
		step := sink.(state.StepSink)
		go func() { _ = step.Run(t.Context()) }() // exits on Close
		if err := sink.Write(t.Context(), []stream.Record{{Out: stream.Out{Body: []byte("row")}}}, stream.Seen{}); err != nil {
			t.Fatal(err)
		}
		test(t, NewReader(new(Env), Config{RoleState: state.NewSpoolRole(nil, tap)}), step)
	})
}

// If the record counted as read, a recovery would emit it again in a new generation, and sinks would store it twice.
func TestVerifiedFirstRecordStaysUnread(t *testing.T) {
	withStoredOutput(t, func(t *testing.T, runner *Reader, step state.StepSink) {
		tap := runner.RoleState.Tap("")
		reader, err := tap.Open(t.Context(), "", nil)
		if err != nil {
			t.Fatal(err)
		}
		_, firstRecordEnd, err := reader.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		var inputAcked atomic.Bool
		step.AfterOutput(func() { inputAcked.Store(true) })
		run := &partitionRun{ctx: t.Context(), part: new(partitionState)}
		if err := runner.openReader(run, tap, &send.SourceConfig{Position: firstRecordEnd}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if _, unread := tap.Holds(); !unread || inputAcked.Load() {
			t.Errorf("output unread: %v, input acked: %v; want true, false", unread, inputAcked.Load())
		}
	})
}

func TestLeaderlessOutputRejectsOutdatedGeneration(t *testing.T) {
	withStoredOutput(t, func(t *testing.T, runner *Reader, _ state.StepSink) {
		const oldGen, recoveryIndex = 7, 900
		run := &partitionRun{part: new(partitionState), claim: clusterstate.Claim{Gen: oldGen}, leaderless: true}
		for _, next := range []uint64{0, 5} {
			if err := runner.saveMarkAt(recoveryIndex, run, wire.LowWater{Gen: recoveryIndex, Next: next}); err != nil {
				t.Fatal(err)
			}
			if _, err := runner.resumeFromSavedMark(run); !errors.Is(err, errPositionUnconfirmed) {
				t.Fatalf("with %d records acked: got %v, want %v", next, err, errPositionUnconfirmed)
			}
		}
	})
}
