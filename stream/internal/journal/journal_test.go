package journal

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"

	"weir/internal/responsecache"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/admission"
	"weir/stream/internal/handlercall"
	"weir/stream/internal/meter"
	"weir/stream/send"
	"weir/stream/wire"
	"weir/topology"
)

// mapStore is a responsecache.Journal in memory.
type mapStore map[responsecache.Record][]responsecache.Piece

func (s mapStore) Find(_ context.Context, r responsecache.Record) []responsecache.Piece { return s[r] }
func (s mapStore) Add(r responsecache.Record, p responsecache.Piece)                    { s[r] = append(s[r], p) }
func (s mapStore) Flush(context.Context) error                                          { return nil }

func TestJournalWrappersSkipStoredRecords(t *testing.T) {
	mu, cost := new(admission.Mutex), &meter.CallCost{Enabled: true, AlwaysSlow: true}
	j := New(mu, cost, admission.NewRateLimit(mu), admission.NewHalt(mu, cost.IsSlow, nil))
	j.Store = make(mapStore)
	var called []string
	upper := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		called = append(called, string(r.Body))
		return e.Emit(ctx, stream.Out{Body: bytes.ToUpper(r.Body)})
	})
	outlet := send.NewOutlet(send.OutletConfig{Role: "f", Edges: []topology.Edge{{From: "f", To: "g"}}, Budget: datapath.NewBudget(0)})
	for _, bodies := range [][]string{{"a"}, {"a", "b"}, {"a", "b"}} {
		var b handlercall.Batch
		b.Init(handlercall.NewRole(handlercall.Config{Outlet: outlet}))
		for i, body := range bodies {
			b.Add(&wire.Record{Seq: uint64(i), Claim: 1, Attempt: 1, Body: []byte(body)}, nil, "")
		}
		var call Call
		if j.Attach(&call, &b); !call.Replay(t.Context()) {
			if err := call.CallAndStore(t.Context(), &b, upper); err != nil {
				t.Fatal(err)
			}
		}
		outputs, err := b.CapturedOutputs(false)
		if err != nil || len(outputs) != len(bodies) {
			t.Fatalf("%q: got %d outputs and the error %v, want one for each", bodies, len(outputs), err)
		}
		for i, o := range outputs {
			if want := strings.ToUpper(bodies[i]); string(o.Body) != want || o.Seq != uint64(i) {
				t.Errorf("%q: got the output %q of record %d, want %q of record %d", bodies, o.Body, o.Seq, want, i)
			}
		}
	}
	if !slices.Equal(called, []string{"a", "b"}) || j.SavedCalls != 3 {
		t.Errorf("called for %q and saved %d calls, want a, b and 3", called, j.SavedCalls)
	}
}
