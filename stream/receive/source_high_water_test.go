package receive

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/meter"
	"weir/stream/internal/watermark"
	"weir/stream/send"
	"weir/stream/wire"
)

// A role knows of every record that it has handled, although the lost source has published no mark for the last ones.
func TestHighWaterCoversHandledRecords(t *testing.T) {
	tracker := &repeatTracker{cost: new(meter.CallCost), highWaters: new(watermark.High)}
	tracker.highWaters.Advance(wire.LowWater{Source: 1, Claim: 7, Next: 2})
	b := new(handlerBatch)
	b.Records = []stream.Record{{ID: stream.ID{Source: 1, Seq: 9}}, {ID: stream.ID{Source: 1, Seq: 4}}, {ID: stream.ID{Source: 2, Seq: 3}}, {ID: stream.ID{Source: 3, Seq: 5}}}
	b.Claims = []uint64{7, 7, 7, 0}
	tracker.trackCalls(b)
	for source, want := range map[uint64]uint64{1: 10, 2: 4, 3: 0} {
		if got := tracker.highWaters.SentBeforeClaim(watermark.GenerationID{Source: source}, 8); got != want {
			t.Errorf("source %d: the mark is %d, want %d", source, got, want)
		}
	}
}

// A crash at any moment must leave a stored bound that is above every record that was sent.
func TestHighWaterIsStoredAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, budget := newTestRig(t), datapath.NewBudget(0)
		defer r.stop()
		var stored, uncovered atomic.Uint64
		tap := r.outlet("tap", budget, "", "call")
		in := r.inlet(InletConfig{Role: "call", Budget: budget, Handler: stream.Each(func(_ context.Context, rec stream.Record, _ stream.Emitter) error {
			if rec.ID.Seq >= stored.Load() {
				uncovered.Add(1)
			}
			return nil
		})})
		r.link(tap, "tap", "call", in, "n0")
		synctest.Wait()
		const records = 5000
		cfg := send.SourceConfig{ID: 1, Gen: 1, Partition: "test", Reader: &numberedReader{n: records}, Outlet: tap, Budget: budget, OnHighWater: stored.Store}
		if err := send.NewSource(cfg).Run(r.ctx, r.ctx); err != nil || uncovered.Load() > 0 || stored.Load() > records+records/reservationDivisor {
			t.Errorf("%d records were sent above the stored bound, which ended at %d: %v", uncovered.Load(), stored.Load(), err)
		}
	})
}
