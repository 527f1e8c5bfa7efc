package receive

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/failure/breaker"
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

func TestPauseReachesOtherNodes(t *testing.T) {
	for pause, want := range map[time.Duration]time.Duration{8 * time.Second: 8 * time.Second, time.Hour: maxRelayedPause} {
		synctest.Test(t, func(t *testing.T) {
			r, budget := newTestRig(t), datapath.NewBudget(0)
			defer r.stop()
			tap := r.outlet("tap", budget, "", "call")
			var relays []breaker.PauseRelay
			for _, node := range []topology.NodeID{"n0", "n1", "n2"} {
				in := r.inlet(InletConfig{Role: "call", Budget: budget, Handler: stream.Each(func(context.Context, stream.Record, stream.Emitter) error { return nil })})
				r.link(tap, "tap", "call", in, node)
				relays = append(relays, pauseRelay{in})
			}
			synctest.Wait()
			start := time.Now()
			relays[0].Announce(start.Add(pause))
			time.Sleep(time.Second) // In virtual time, this lets the frames arrive.
			for i, relay := range relays[1:] {
				if got := relay.PausedUntil().Sub(start).Round(time.Second); got != want {
					t.Errorf("node %d pauses for %v, want %v", i+1, got, want)
				}
			}
		})
	}
}
