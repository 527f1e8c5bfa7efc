package receive

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

// crashingSink is a rowSink that calls beforeWrite for each record before it writes.
type crashingSink struct {
	rowSink
	beforeWrite func(context.Context, stream.Record) error
}

func (s *crashingSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	for _, r := range rs {
		if err := s.beforeWrite(ctx, r); err != nil {
			return err
		}
	}
	return s.rowSink.Write(ctx, rs, seen)
}

// A record crashes every node of a merge or an ordered role, or of a role upstream of one. It becomes a dead letter,
// and all other records arrive in order.
func TestPoisonRecordAtAssemblingRole(t *testing.T) {
	const records, fatal = 200, 77
	for _, c := range []struct {
		graph, victim string
		rows          int
	}{
		{"tap -> a -> sink", "a", records - 1},
		{"tap -> a -> sink", "sink", records - 1},
		{"tap -> a -> order -> sink", "order", records - 1},
		{"tap -> a, b -> order -> sink", "order", 2*records - 1},
		{"tap -> a, b -> merge -> sink", "a", records - 1},
		{"tap -> a, b -> merge -> sink", "merge", records - 1},
	} {
		t.Run(c.victim+" in "+c.graph, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				crash := make(chan struct{}, 1)
				meet := func(ctx context.Context, r stream.Record) error {
					if r.ID.Seq == fatal && string(r.Body) != "77b" && ctx.Err() == nil {
						wait.Notify(crash)
						<-ctx.Done()
					}
					return ctx.Err()
				}
				out := &crashingSink{beforeWrite: meet}
				cl, _ := newTaggingCluster(t, c.graph, map[string]testRole{"sink": sinkRole(&out.rowSink, &datapath.Assembly{Order: true})})
				victim := cl.roles[c.victim]
				if work := victim.handler; work != nil {
					victim.handler = stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
						if err := meet(ctx, r); err != nil {
							return err
						}
						return handleOne(ctx, work, r, e)
					})
				} else {
					victim = sinkRole(out, victim.gather)
				}
				cl.roles[c.victim] = victim
				cl.startAll()
				cl.restartOnCrash(topology.NodeID(c.victim+"1"), crash, cl.startSource(1, &numberedReader{n: records}))
				if len(cl.dead.stored) != 1 || cl.dead.stored[0].Record.ID.Seq != fatal {
					t.Errorf("letters %q", cl.dead.all())
				}
				if len(out.all) != c.rows || !slices.IsSortedFunc(out.all, func(a, b string) int { return numberOf(a) - numberOf(b) }) {
					t.Errorf("%d rows, want %d in order: %q", len(out.all), c.rows, out.all)
				}
			})
		})
	}
}

// restartOnCrash restarts a node after each crash, until the source is done.
func (cl *testCluster) restartOnCrash(id topology.NodeID, crash <-chan struct{}, done chan error) {
	defer cl.rig.stop()
	for range 10 {
		select {
		case <-crash:
			cl.kill(id)
			synctest.Wait()
			cl.start(id)
		case err := <-done:
			if err != nil {
				cl.t.Fatal(err)
			}
			return
		case <-time.After(time.Hour):
			cl.t.Fatal("it hangs")
		}
	}
	cl.t.Fatal("the node has crashed ten times")
}
