package receive

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/record/fileref"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/errclass"
	"weir/stream/internal/link"
	"weir/stream/wire"
)

func TestDeadlineCountsFromLastProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		var abandonedAfter time.Duration
		abandon := func(context.Context, *handlerBatch, error) { abandonedAfter = time.Since(start) }
		call := withDeadline(time.Minute, abandon, func(ctx context.Context, b *handlerBatch) error {
			time.AfterFunc(30*time.Second-1, b.Progress)
			<-ctx.Done()
			return nil
		})
		if err := call(t.Context(), newDetachedBatch("a")); err != errCallAbandoned || abandonedAfter != 90*time.Second {
			t.Errorf("got %v after %v, want an abandoned call after 1m30s", err, abandonedAfter)
		}
	})
}

func TestFileRefCallsTakeOnlyReferences(t *testing.T) {
	errDiverted, errPassedOn := errors.New("diverted"), errors.New("passed on")
	failWith := func(err error) callFunc { return func(context.Context, *handlerBatch) error { return err } }
	cfg, b := new(InletConfig), newDetachedBatch("a")
	call := fileRefCalls{cfg: cfg, prefetch: func() {}, call: failWith(errDiverted)}.divertFrom(failWith(errPassedOn))
	if err := call(t.Context(), b); err != errPassedOn {
		t.Errorf("a line: got %v, want %v", err, errPassedOn)
	}
	b.Records[0].Header = map[string]string{stream.HeaderRecord: stream.RecordFile, fileref.Header: "output 5 " + strings.Repeat("0", 32) + " node version"}
	if err := call(t.Context(), b); !stream.IsPoison(err) {
		t.Errorf("a reference that the handler cannot fetch: got %v, want Poison", err)
	}
	cfg.ConsumesFileRefs = true
	if err := call(t.Context(), b); err != errDiverted {
		t.Errorf("a reference: got %v, want %v", err, errDiverted)
	}
	receiver, _ := inboundLink(b.Trackers[0])
	receiver.cancel.seqs.Store(&link.RangeSet{{Hi: 1}})
	if err := call(t.Context(), b); err != errclass.ErrHalted {
		t.Errorf("a reference that nobody awaits: got %v, want %v", err, errclass.ErrHalted)
	}
}

// newDetachedBatch returns the batch of an inlet that does not run.
func newDetachedBatch(bodies ...string) *handlerBatch {
	b := NewInlet(InletConfig{Budget: datapath.NewBudget(0), Deadline: time.Minute}).newBatch()
	for i, body := range bodies {
		b.add(&wire.Record{Seq: uint64(i), Claim: 1, Attempt: 1, Body: []byte(body)}, &acktrack.Tracker{Slab: &acktrack.Slab{Owner: linkOwner{new(Receiver)}}})
	}
	return b
}
