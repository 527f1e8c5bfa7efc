package stream

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// A source is killed while its first root waits. The next one sends only what was not acked, or is no longer the same.
func TestReceipts(t *testing.T) {
	for name, c := range map[string]struct {
		gen    uint64
		graph  string
		input  texts
		damage bool
		want   []string
	}{
		"the same input":     {1, "tap -> work -> sink", texts{"slow", "b", "c", "d"}, false, []string{"d", "slow"}},
		"before an order":    {1, "tap -> work -> ordered", texts{"slow", "b", "c", "d"}, false, []string{"d", "slow"}},
		"a changed root":     {1, "tap -> work -> sink", texts{"slow", "b", "x"}, false, []string{"slow", "x"}},
		"shifted roots":      {1, "tap -> work -> sink", texts{"b", "c"}, false, []string{"b", "c"}},
		"another generation": {2, "tap -> work -> sink", texts{"slow", "b", "c"}, false, []string{"b", "c", "slow"}},
		"a damaged file":     {1, "tap -> work -> sink", texts{"slow", "b", "c"}, true, []string{"c", "slow"}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			start := func(t *testing.T, graph string, gen uint64, input texts, work Handler) (*team, *rows, chan error) {
				out, done := &rows{}, make(chan error, 1)
				m := newTeam(t, graph, map[string]role{
					"work": {handler: work, capacity: 8}, "sink": writes(out, nil), "ordered": writes(out, &Gather{Order: true}),
				})
				m.startAll()
				s := NewSource(SourceConfig{ID: 1, Gen: gen, Reader: &input, Outlet: m.tap, Budget: m.budget, ReceiptsDir: dir})
				m.r.group.Go(func() { done <- s.Run(m.r.ctx, m.r.ctx) })
				return m, out, done
			}
			synctest.Test(t, func(t *testing.T) {
				m, _, _ := start(t, "tap -> work -> sink", 1, texts{"slow", "b", "c"}, Each(func(ctx context.Context, r Record, e Emitter) error {
					if string(r.Body) == "slow" {
						return Retry(time.Hour, context.Canceled)
					}
					return e.Emit(ctx, r.Out)
				}))
				time.Sleep(time.Second) // virtual
				m.r.stop()
			})
			if c.damage {
				if err := os.Truncate(filepath.Join(dir, "0000000000000001"), 3*receiptBytes-1); err != nil {
					t.Fatal(err)
				}
			}
			synctest.Test(t, func(t *testing.T) {
				m, out, done := start(t, c.graph, c.gen, c.input, pass)
				m.finish(done)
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
