package receive

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/record/fileref"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/admission"
	"weir/stream/internal/errclass"
	"weir/stream/internal/journal"
	"weir/stream/internal/link"
	"weir/stream/internal/meter"
	"weir/stream/send"
	"weir/stream/wire"
	"weir/topology"
)

// newDetachedBatch returns a batch that belongs to no inlet, with one record for each body.
func newDetachedBatch(bodies ...string) *stream.Batch {
	b := &stream.Batch{outlet: send.NewOutlet(send.OutletConfig{Role: "f", Edges: []topology.Edge{{From: "f", To: "g"}}, Budget: datapath.NewBudget(0)})}
	for i, body := range bodies {
		b.add(&wire.Record{Seq: uint64(i), Claim: 1, Attempt: 1, Body: []byte(body)}, &acktrack.Tracker{Slab: &acktrack.Slab{Owner: linkOwner{new(Receiver)}}})
	}
	return b
}

func TestDeadlineCountsFromLastProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		var abandonedAfter time.Duration
		abandon := func(context.Context, *stream.Batch, error) { abandonedAfter = time.Since(start) }
		call := withDeadline(time.Minute, abandon, func(ctx context.Context, b *stream.Batch) error {
			time.AfterFunc(30*time.Second-1, b.Progress)
			<-ctx.Done()
			return nil
		})
		if err := call(t.Context(), newDetachedBatch("a")); err != errCallAbandoned || abandonedAfter != 90*time.Second {
			t.Errorf("got %v after %v, want an abandoned call after 1m30s", err, abandonedAfter)
		}
	})
}

func TestJournalWrappersSkipStoredRecords(t *testing.T) {
	lock, cost := newDispatchLock(), &meter.CallCost{Enabled: true, AlwaysSlow: true}
	journal := &journal.Journal{lock: lock, cost: cost, rate: new(admission.RateLimit), halt: &admission.Halt{lock: lock}, store: newMapJournal()}
	var called []string
	call := journal.withReplay(journal.withStorage(stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		called = append(called, string(r.Body))
		return e.Emit(ctx, stream.Out{Body: bytes.ToUpper(r.Body)})
	}).Handle))
	for _, b := range []*stream.Batch{newDetachedBatch("a"), newDetachedBatch("a", "b"), newDetachedBatch("a", "b")} {
		journal.attach(b)
		err := call(t.Context(), b)
		if got := string(b.emitters[0].pendingOutput.Body); err != nil || got != "A" {
			t.Errorf("got the output %q and the error %v, want A and none", got, err)
		}
	}
	if !slices.Equal(called, []string{"a", "b"}) || journal.savedCalls != 3 {
		t.Errorf("called for %q and saved %d calls, want a, b and 3", called, journal.savedCalls)
	}
}

func TestFileRefCallsTakeOnlyReferences(t *testing.T) {
	errDiverted, errPassedOn := errors.New("diverted"), errors.New("passed on")
	failWith := func(err error) callFunc { return func(context.Context, *stream.Batch) error { return err } }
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
	receiver, _ := inboundLink(b.trackers[0])
	receiver.cancel.seqs.Store(&link.RangeSet{{Hi: 1}})
	if err := call(t.Context(), b); err != errclass.ErrHalted {
		t.Errorf("a reference that nobody awaits: got %v, want %v", err, errclass.ErrHalted)
	}
}
