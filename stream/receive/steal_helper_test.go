package receive

import (
	"context"
	"errors"
	"reflect"
	"testing"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/captured"
	"weir/stream/internal/handlercall"
	"weir/stream/internal/seqpath"
	"weir/stream/send"
	"weir/stream/wire"
	"weir/topology"
)

// batchHandlerFunc adapts a function to the Handler interface.
type batchHandlerFunc func(context.Context, *stream.Batch) error

func (f batchHandlerFunc) Handle(ctx context.Context, b *stream.Batch) error { return f(ctx, b) }

// newTwoRecordTask returns an inlet with several ports, and a batch of two records that come from a fork.
func newTwoRecordTask(t *testing.T, h stream.Handler) (*Inlet, *handlerBatch) {
	budget := datapath.NewBudget(0)
	edges := []topology.Edge{{From: "f", To: "a"}, {From: "f", Port: "big", To: "b"}, {From: "f", Port: stream.PortDead, To: "c"}}
	in := NewInlet(InletConfig{
		Role: "f", Handler: h, Budget: budget, Outlet: send.NewOutlet(send.OutletConfig{Role: "f", Edges: edges, Budget: budget}),
		Dead: func(context.Context, stream.Letter) error { t.Error("a helper has kept a letter"); return nil },
	})
	forked := append([]byte{0, seqpath.ElemFork}, make([]byte, 9)...)
	records := []wire.Record{{Attempt: 1, Body: []byte("a\nb"), At: "7", SequencePath: forked}, {Attempt: 1, Body: []byte("c"), At: "9", SequencePath: forked}}
	input := &acktrack.Tracker{Slab: &acktrack.Slab{Owner: linkOwner{new(Receiver)}}}
	return in, in.newStandaloneBatch(records, []*acktrack.Tracker{input, input}, true)
}

func TestHelperOutputsEqualLocalOutputs(t *testing.T) {
	h := batchHandlerFunc(func(ctx context.Context, b *stream.Batch) (err error) {
		for i, r := range b.Records {
			err = errors.Join(err, b.To(i).Emit(ctx, stream.Out{Body: r.Body, Port: "big", Key: []byte("k")}),
				b.To(i).(stream.Annotator).EmitNoted(ctx, stream.Out{Header: map[string]string{stream.HeaderAt: b.At(i), "a": "b"}}, r.Body))
		}
		return err
	})
	must := func(records []wire.Record, err error) []wire.Record {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return records
	}
	in, owner := newTwoRecordTask(t, h)
	stolen := must(captured.DecodeTask(captured.EncodeTask(wire.ShareLoan, 1, owner.InputRecords())))
	outputs, _, runErr := in.stealer.runCaptured(t.Context(), new(Receiver), stolen)
	if runErr != nil {
		t.Fatal(runErr)
	}
	done := chunkedBatch{chunks: []*workChunk{{outputs: must(captured.DecodeTask(captured.EncodeTask(wire.ShareResult, 1, outputs)))}}}
	_, alone := newTwoRecordTask(t, h)
	if err := errors.Join(done.emitOutputs(t.Context(), owner), h(t.Context(), &alone.Batch.Batch)); err != nil {
		t.Fatal(err)
	}
	got, want := must(owner.CapturedOutputs(false)), must(alone.CapturedOutputs(false))
	if !reflect.DeepEqual(got, want) || len(got) != 4 || got[1].SequencePath == nil || got[3].SequencePath == nil {
		t.Errorf("got the outputs %+v, want %+v: two for each record, the second with a note", got, want)
	}
}

func TestHelperCreatesNoDeadLetter(t *testing.T) {
	for name, h := range map[string]batchHandlerFunc{
		"a failed line": func(ctx context.Context, b *stream.Batch) error {
			_ = b.PoisonLine(ctx, 0, stream.FailedLine{Body: []byte("a"), Err: errors.New("bad")})
			return nil
		},
		"the port dead": func(ctx context.Context, b *stream.Batch) error {
			return b.To(1).Emit(ctx, stream.Out{Port: stream.PortDead})
		},
		"a port without an edge": func(ctx context.Context, b *stream.Batch) error { return b.To(1).Emit(ctx, stream.Out{Port: "none"}) },
	} {
		in, owner := newTwoRecordTask(t, h)
		if _, _, err := in.stealer.runCaptured(t.Context(), new(Receiver), owner.InputRecords()); !errors.Is(err, handlercall.ErrCapturedFailure) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
