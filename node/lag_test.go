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

// measured is a numbered tap that knows its lag.
type measured struct{ numbered }

func (t measured) Lag(_ context.Context, _ string, acked stream.Position) (stream.Lag, error) {
	at, _ := strconv.Atoi(string(acked)) // No position is 0.
	return stream.Lag{Unit: stream.LagRows, Behind: int64(t.n - at), Total: int64(t.n)}, nil
}

// The records that have overtaken a slow one are no lag.
func TestLagBehindASlowRecord(t *testing.T) {
	inCluster(t, "a -> work -> b", func(t *testing.T, c *cluster) {
		var free atomic.Bool
		defer free.Store(true)
		c.add(Role{Name: "a", Tap: measured{numbered{200}}})
		c.add(Role{Name: "b", Sink: newCollect()})
		c.add(Role{Name: "work", Handler: stream.Each(func(_ context.Context, r stream.Record, _ stream.Emitter) error {
			if r.ID.Seq == 3 && !free.Load() {
				return stream.Defer(time.Second, errors.New("not yet"))
			}
			return nil
		})})
		c.until("one row is behind", func(st api.Status) bool {
			return len(st.Pipelines) == 1 && len(st.Pipelines[0].Lag) == 1 && st.Pipelines[0].Lag[0].Behind == 1 && !st.Pipelines[0].Behind
		})
	})
}
