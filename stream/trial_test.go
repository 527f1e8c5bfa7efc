package stream

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
	"weir/topology"
)

// fatalRows is a sink that calls meet before it writes.
type fatalRows struct {
	rows
	meet func(context.Context, Record) error
}

func (s *fatalRows) Write(ctx context.Context, rs []Record, seen Seen) error {
	for _, r := range rs {
		if err := s.meet(ctx, r); err != nil {
			return err
		}
	}
	return s.rows.Write(ctx, rs, seen)
}

// A record crashes each node of a role that gathers, or of one upstream. It becomes a dead letter, and all others arrive in order.
func TestKillerWhereRolesGather(t *testing.T) {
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
				meet := func(ctx context.Context, r Record) error {
					if r.ID.Seq == fatal && string(r.Body) != "77b" && ctx.Err() == nil {
						wait.Notify(crash)
						<-ctx.Done()
					}
					return ctx.Err()
				}
				out := &fatalRows{meet: meet}
				m, _ := newMarking(t, c.graph, map[string]role{"sink": writes(&out.rows, &Gather{Order: true})})
				victim := m.roles[c.victim]
				if work, ok := victim.handler.(each); ok {
					victim.handler = Each(func(ctx context.Context, r Record, e Emitter) error {
						if err := meet(ctx, r); err != nil {
							return err
						}
						return work(ctx, r, e)
					})
				} else {
					victim = writes(out, victim.gather)
				}
				m.roles[c.victim] = victim
				m.startAll()
				m.survive(topology.NodeID(c.victim+"1"), crash, m.read(1, &numbers{n: records}))
				if len(m.dead.letters) != 1 || m.dead.letters[0].Record.ID.Seq != fatal {
					t.Errorf("letters %q", m.dead.all())
				}
				if len(out.all) != c.rows || !slices.IsSortedFunc(out.all, func(a, b string) int { return numberOf(a) - numberOf(b) }) {
					t.Errorf("%d rows, want %d in order: %q", len(out.all), c.rows, out.all)
				}
			})
		})
	}
}

// survive restarts a node at each crash, until the source is done.
func (m *team) survive(id topology.NodeID, crash <-chan struct{}, done chan error) {
	defer m.r.stop()
	for range 10 {
		select {
		case <-crash:
			m.kill(id)
			synctest.Wait()
			m.start(id)
		case err := <-done:
			if err != nil {
				m.t.Fatal(err)
			}
			return
		case <-time.After(time.Hour):
			m.t.Fatal("it hangs")
		}
	}
	m.t.Fatal("the node has crashed ten times")
}
