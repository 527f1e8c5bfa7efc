package sim

import (
	"context"
	"fmt"
	"testing"
	"time"

	"weir/internal/fault"
	"weir/internal/jobs"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/stream"
	"weir/topology"
)

// The Raft log is recovered from a voter that has missed many jobs, and the end of one. The node that has processed
// them returns. Each job in the new log must still get its own result.
func TestJobsAfterTheLogWentBack(t *testing.T) {
	tier.Slow(t)
	t.Run("cut off", func(t *testing.T) { testJobsAfterLogRollback(t, false, false) })
	t.Run("killed", func(t *testing.T) { testJobsAfterLogRollback(t, true, false) })
	t.Run("before the claim", func(t *testing.T) { testJobsAfterLogRollback(t, false, true) })
}

// testJobsAfterLogRollback runs one variant. With killed, the worker node is restarted after the recovery. With early,
// the voter has also missed the claim on the tap's partition.
func testJobsAfterLogRollback(t *testing.T, killed, early bool) {
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		tc.dataRoot = tc.t.TempDir()
		tc.shareTapPartitions(3 * time.Second)
		tc.role("tap").Jobs = &topology.Jobs{Max: 100, History: 100}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
		defer cancel()
		unblock := make(chan struct{})
		roles := []node.Role{{Name: "tap", Tap: new(jobs.Tap)}, {Name: "sink", Sink: new(jobs.Sink)},
			{Name: "a", Handler: stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
				select {
				case <-unblock:
				case <-ctx.Done():
				}
				return e.Emit(ctx, stream.Out{Body: r.Body, Header: r.Header})
			})}}
		submit := func(at string, i int) {
			if _, err := tc.nodes[at].Submit(ctx, api.Submit{Pipeline: "p", ID: fmt.Sprint("job-", i), Doc: fmt.Append(nil, i)}); err != nil {
				tc.t.Fatalf("submit job %d: %v", i, err)
			}
		}
		done := func(at string, i int) {
			if end, err := tc.nodes[at].Wait(ctx, fmt.Sprint("job-", i)); err != nil || string(end.Result) != fmt.Sprint(i) {
				tc.t.Fatalf("job %d is %s with the result %s: %v", i, end.State, end.Result, err)
			}
		}
		for _, id := range []string{"n1", "n2", "n3"} {
			tc.start(id)
		}
		tc.waitFor("n1", "three voters", hasVoters(3))
		if !early {
			tc.start("w", roles...)
			tc.waitFor("w", "a reader", func(st api.Status) bool { return hasVoters(3)(st) && len(partitionsByNode(st)) > 0 })
		}
		submit("n3", 0)
		time.Sleep(time.Second)
		if tc.kill("n3"); early {
			tc.start("w", roles...)
		}
		close(unblock)
		tc.waitFor("w", "a leader", func(st api.Status) bool { return st.Quorum && st.Leader != "n3" && len(st.Pipelines) > 0 })
		for i := 1; i <= 5; i++ {
			submit("w", i)
			done("w", i)
		}
		time.Sleep(2 * time.Second) // let the checkpoint reach the log
		tc.kill("n1")
		tc.kill("n2")
		lift := tc.net.Impose(fault.Cut{}, fault.Scope{From: []string{"w"}, Both: true})
		n3 := tc.restart("n3")
		time.Sleep(10 * time.Second)
		if _, err := n3.Recover(ctx, api.Recover{Cluster: n3.Cluster()}); err != nil {
			tc.t.Fatal(err)
		}
		submit("n3", 6)
		if lift(); killed {
			tc.kill("w")
			tc.restart("w", roles...)
		}
		done("n3", 0)
		done("n3", 6)
		submit("n3", 7)
		done("n3", 7)
	})
}
