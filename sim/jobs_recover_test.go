package sim

import (
	"context"
	"fmt"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/node/job"
	"weir/sim/fault"
	"weir/stream"
	"weir/topology"
)

// The log is recovered from a voter that has missed many jobs, and the end of one. The node that has done them comes back. Each job of
// the new log gets its own result.
func TestJobsAfterTheLogWentBack(t *testing.T) {
	tier.Slow(t)
	t.Run("cut off", func(t *testing.T) { jobsAfterTheLogWentBack(t, false, false) })
	t.Run("killed", func(t *testing.T) { jobsAfterTheLogWentBack(t, true, false) })
	t.Run("before the claim", func(t *testing.T) { jobsAfterTheLogWentBack(t, false, true) })
}

// early: the voter has also missed that the tap was claimed.
func jobsAfterTheLogWentBack(t *testing.T, killed, early bool) {
	inLab(t, "tap -> a -> sink", func(l *lab) {
		l.disks = l.t.TempDir()
		l.shared(3 * time.Second)
		l.role("tap").Jobs = &topology.Jobs{Max: 100, History: 100}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
		defer cancel()
		may := make(chan struct{})
		roles := []node.Role{{Name: "tap", Tap: new(job.Tap)}, {Name: "sink", Sink: new(job.Sink)},
			{Name: "a", Handler: stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
				select {
				case <-may:
				case <-ctx.Done():
				}
				return e.Emit(ctx, stream.Out{Body: r.Body, Header: r.Header})
			})}}
		submit := func(at string, i int) {
			if _, err := l.nodes[at].Submit(ctx, api.Submit{Pipeline: "p", ID: fmt.Sprint("job-", i), Doc: fmt.Append(nil, i)}); err != nil {
				l.t.Fatalf("submit job %d: %v", i, err)
			}
		}
		done := func(at string, i int) {
			if end, err := l.nodes[at].Wait(ctx, fmt.Sprint("job-", i)); err != nil || string(end.Result) != fmt.Sprint(i) {
				l.t.Fatalf("job %d is %s with the result %s: %v", i, end.State, end.Result, err)
			}
		}
		for _, id := range []string{"n1", "n2", "n3"} {
			l.start(id)
		}
		l.until("n1", "three voters", led(3))
		if !early {
			l.start("w", roles...)
			l.until("w", "a reader", func(st api.Status) bool { return led(3)(st) && len(readers(st)) > 0 })
		}
		submit("n3", 0)
		time.Sleep(time.Second)
		if l.kill("n3"); early {
			l.start("w", roles...)
		}
		close(may)
		l.until("w", "a leader", func(st api.Status) bool { return st.Quorum && st.Leader != "n3" && len(st.Pipelines) > 0 })
		for i := 1; i <= 5; i++ {
			submit("w", i)
			done("w", i)
		}
		time.Sleep(2 * time.Second) // the checkpoint is in the log
		l.kill("n1")
		l.kill("n2")
		lift := l.net.Impose(fault.Cut{}, fault.Scope{From: []string{"w"}, Both: true})
		n3 := l.restart("n3")
		time.Sleep(10 * time.Second)
		if _, err := n3.Recover(ctx, api.Recover{Cluster: n3.Cluster()}); err != nil {
			l.t.Fatal(err)
		}
		submit("n3", 6)
		if lift(); killed {
			l.kill("w")
			l.restart("w", roles...)
		}
		done("n3", 0)
		done("n3", 6)
		submit("n3", 7)
		done("n3", 7)
	})
}
