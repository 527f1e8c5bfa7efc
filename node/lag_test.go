package node

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"weir/node/api"
	"weir/stream"
)

// lagReportingTap is a numberedTap that can measure its lag.
type lagReportingTap struct{ numberedTap }

func (t lagReportingTap) Lag(_ context.Context, _ string, acked stream.Position) (stream.Lag, error) {
	pos, _ := strconv.Atoi(string(acked)) // An empty position parses as 0.
	return stream.Lag{Unit: stream.LagRows, Behind: int64(t.n - pos), Total: int64(t.n)}, nil
}

// Records that have overtaken a slow one do not count as lag.
func TestLagExcludesRecordsAckedOutOfOrder(t *testing.T) {
	withCluster(t, "a -> work -> b", func(t *testing.T, c *testCluster) {
		var free atomic.Bool
		defer free.Store(true)
		c.addNode(Role{Name: "a", Tap: lagReportingTap{numberedTap{200}}})
		c.addNode(Role{Name: "b", Sink: newCountingSink()})
		c.addNode(Role{Name: "work", Handler: stream.Each(func(_ context.Context, r stream.Record, _ stream.Emitter) error {
			if r.ID.Seq == 3 && !free.Load() {
				return stream.Defer(time.Second, errors.New("not yet"))
			}
			return nil
		})})
		c.waitFor("one row is behind", func(st api.Status) bool {
			return len(st.Pipelines) == 1 && len(st.Pipelines[0].Lag) == 1 && st.Pipelines[0].Lag[0].Behind == 1 && !st.Pipelines[0].Behind
		})
	})
}
