package stream

import (
	"context"
	"errors"
	"reflect"
	"testing"

	"weir/stream/wire"
	"weir/topology"
)

// onBatch is a Handler that sees its whole batch.
type onBatch func(context.Context, *Batch) error

func (f onBatch) Handle(ctx context.Context, b *Batch) error { return f(ctx, b) }

// loanOfTwo returns an inlet with several ports, and a batch of two records that come from a fork.
func loanOfTwo(t *testing.T, h Handler) (*Inlet, *Batch) {
	budget := NewBudget(0)
	edges := []topology.Edge{{From: "f", To: "a"}, {From: "f", Port: "big", To: "b"}, {From: "f", Port: PortDead, To: "c"}}
	in := NewInlet(InletConfig{
		Role: "f", Handler: h, Budget: budget, Outlet: NewOutlet(OutletConfig{Role: "f", Edges: edges, Budget: budget}),
		Dead: func(context.Context, Letter) error { t.Error("a helper has kept a letter"); return nil },
	})
	forked := append([]byte{0, stepFork}, make([]byte, 9)...)
	records := []wire.Record{{Attempt: 1, Body: []byte("a\nb"), At: "7", Trail: forked}, {Attempt: 1, Body: []byte("c"), At: "9", Trail: forked}}
	input := &tree{slab: &slab{owner: new(Receiver)}}
	return in, in.batchOf(records, []*tree{input, input}, true)
}

func TestHelpersOutputsAreTheOwners(t *testing.T) {
	h := onBatch(func(ctx context.Context, b *Batch) (err error) {
		for i, r := range b.Records {
			err = errors.Join(err, b.To(i).Emit(ctx, Out{Body: r.Body, Port: "big", Key: []byte("k")}),
				b.emitters[i].EmitNoted(ctx, Out{Header: map[string]string{HeaderAt: b.At(i), "a": "b"}}, r.Body))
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
	in, owner := loanOfTwo(t, h)
	lent := must(carried(carrying(wire.ShareLoan, 1, owner.inputs())))
	made, _, asideErr := in.share.aside(t.Context(), new(Receiver), lent)
	if asideErr != nil {
		t.Fatal(asideErr)
	}
	done := task{pieces: []*piece{{outputs: must(carried(carrying(wire.ShareResult, 1, made)))}}}
	_, alone := loanOfTwo(t, h)
	if err := errors.Join(done.emit(t.Context(), owner), h(t.Context(), alone)); err != nil {
		t.Fatal(err)
	}
	for i, want := range alone.emitters {
		got := owner.emitters[i]
		if !reflect.DeepEqual(got.placed(nil)[1].at.note, want.placed(nil)[1].at.note) || !reflect.DeepEqual(got.kept, want.kept) || len(got.notes) != 1 {
			t.Errorf("record %d: %v with notes %v, want %v with %v", i, got.kept, got.notes, want.kept, want.notes)
		}
	}
}

func TestHelperMakesNoLetter(t *testing.T) {
	for name, h := range map[string]onBatch{
		"a failed line": func(ctx context.Context, b *Batch) error {
			_ = b.PoisonLine(ctx, 0, FailedLine{Body: []byte("a"), Err: errors.New("bad")})
			return nil
		},
		"the port dead":          func(ctx context.Context, b *Batch) error { return b.To(1).Emit(ctx, Out{Port: PortDead}) },
		"a port without an edge": func(ctx context.Context, b *Batch) error { return b.To(1).Emit(ctx, Out{Port: "none"}) },
	} {
		in, owner := loanOfTwo(t, h)
		if _, _, err := in.share.aside(t.Context(), new(Receiver), owner.inputs()); !errors.Is(err, errAside) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
