package receive

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/sourcestate"
	"weir/stream/send"
)

// A source is killed while its first record is unacked. Its successor sends only the records that were not acked, or
// whose body has changed.
func TestReceiptsSkipAckedRecords(t *testing.T) {
	for name, c := range map[string]struct {
		gen    uint64
		graph  string
		input  textReader
		damage bool
		want   []string
	}{
		"the same input":     {1, "tap -> work -> sink", textReader{"slow", "b", "c", "d"}, false, []string{"d", "slow"}},
		"before an order":    {1, "tap -> work -> ordered", textReader{"slow", "b", "c", "d"}, false, []string{"d", "slow"}},
		"a changed root":     {1, "tap -> work -> sink", textReader{"slow", "b", "x"}, false, []string{"slow", "x"}},
		"shifted roots":      {1, "tap -> work -> sink", textReader{"b", "c"}, false, []string{"b", "c"}},
		"another generation": {2, "tap -> work -> sink", textReader{"slow", "b", "c"}, false, []string{"b", "c", "slow"}},
		"a damaged file":     {1, "tap -> work -> sink", textReader{"slow", "b", "c"}, true, []string{"c", "slow"}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			start := func(t *testing.T, graph string, gen uint64, input textReader, work stream.Handler) (*testCluster, *rowSink, chan error) {
				out, done := &rowSink{}, make(chan error, 1)
				cl := newTestCluster(t, graph, map[string]testRole{
					"work": {handler: work, capacity: 8}, "sink": sinkRole(out, nil), "ordered": sinkRole(out, &datapath.Assembly{Order: true}),
				})
				cl.startAll()
				s := send.NewSource(send.SourceConfig{ID: 1, Gen: gen, Reader: &input, Outlet: cl.tap, Budget: cl.budget, ReceiptsDir: dir})
				cl.rig.group.Go(func() { done <- s.Run(cl.rig.ctx, cl.rig.ctx) })
				return cl, out, done
			}
			synctest.Test(t, func(t *testing.T) {
				m, _, _ := start(t, "tap -> work -> sink", 1, textReader{"slow", "b", "c"}, stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
					if string(r.Body) == "slow" {
						return stream.Retry(time.Hour, context.Canceled)
					}
					return e.Emit(ctx, r.Out)
				}))
				time.Sleep(time.Second) // virtual time
				m.rig.stop()
			})
			if c.damage {
				if err := os.Truncate(filepath.Join(dir, "0000000000000001"), 3*sourcestate.ReceiptBytes-1); err != nil {
					t.Fatal(err)
				}
			}
			synctest.Test(t, func(t *testing.T) {
				m, out, done := start(t, c.graph, c.gen, c.input, passThrough)
				m.waitForSource(done)
				if got := slices.Sorted(slices.Values(out.all)); !slices.Equal(got, c.want) {
					t.Errorf("the second source has sent %q, want %q", got, c.want)
				}
			})
			if left, _ := os.ReadDir(dir); len(left) > 0 {
				t.Errorf("%v is left when all is acked", left)
			}
		})
	}
}
