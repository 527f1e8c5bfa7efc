package sim

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/node/whole"
	"weir/stream"
	"weir/topology"
)

// wholeRole makes a whole role that prints its input, for a node of the lab.
func (l *lab) wholeRole(name, id string, every time.Duration) node.Role {
	l.role(name).Kind, l.role(name).Nodes = topology.KindWhole, 1
	cfg := whole.Config{Node: id, Every: every, Print: func(_ context.Context, stdin io.Reader, stdout io.Writer) error {
		_, err := io.Copy(stdout, stdin)
		return err
	}}
	if l.disks != "" {
		cfg.Dir = filepath.Join(l.disks, id, "whole", name)
	}
	results, input, err := whole.New(cfg)
	if err != nil {
		l.t.Fatal(err)
	}
	return node.Role{Name: name, Tap: results, Sink: input}
}

// acked is how many records of the tap are acked.
func acked(st api.Status) (n int) {
	for _, p := range st.Pipelines {
		for _, tap := range p.Taps {
			if tap.Role == "tap" {
				n += int(tap.Acked)
			}
		}
	}
	return n
}

// A node that leaves emits its open windows, whichever other roles it has.
func TestLeaveEmitsTheWindow(t *testing.T) {
	tier.Slow(t)
	for _, leaves := range []string{"tap a b c sink", "a", "tap a", "a c", "a sink", "a b c sink"} {
		for _, disks := range []string{"", t.TempDir()} {
			t.Run(leaves, func(t *testing.T) {
				inLab(t, "tap -> a -> b -> c -> sink", func(l *lab) {
					l.disks = disks
					sink := newArrivals()
					roles := []node.Role{
						numbers{n: noEnd, gap: 50 * time.Millisecond}.role(), l.wholeRole("a", "leaver", time.Hour),
						{Name: "b", Handler: via("b")}, {Name: "c", Handler: via("c")}, sink.role(),
					}
					if strings.Contains(leaves, "b c") {
						roles[3] = l.wholeRole("c", "leaver", time.Hour)
					}
					var stays []node.Role
					for _, r := range roles {
						if len(rolesNamed([]node.Role{r}, leaves)) == 0 {
							stays = append(stays, r)
						}
					}
					l.start("other", stays...)
					l.start("leaver", rolesNamed(roles, leaves)...)
					n := acked(l.until("other", "lines in the window", func(st api.Status) bool { return acked(st) > 20 }))
					l.leave("leaver")
					if sink.different() < n {
						l.t.Errorf("%d of %d acked lines have arrived", sink.different(), n)
					}
					sink.check(l.t, sink.different(), false)
				})
			})
		}
	}
}

// A dead letter that is replayed after the end of the run passes a whole role, before and after a restart of its node.
func TestReplayAfterTheEnd(t *testing.T) {
	tier.Slow(t)
	for _, every := range []time.Duration{0, time.Second} {
		for _, restarts := range []bool{false, true} {
			inLab(t, "tap -> b -> a -> sink", func(l *lab) {
				l.disks = l.t.TempDir()
				var mended atomic.Bool
				picky := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
					if string(r.Body) == "3" && !mended.Load() {
						return stream.Poison(errors.New("not yet"))
					}
					return e.Emit(ctx, stream.Out{Body: r.Body})
				})
				sink, a := newArrivals(), l.wholeRole("a", "w", every)
				keeps := func(c *node.Config) { c.DeadLetters = true }
				n := l.startWith(keeps, "n", numbers{n: 10}.role(), node.Role{Name: "b", Handler: picky}, sink.role())
				l.start("v")
				l.start("w", a)
				l.until("n", "finished", finished)
				if restarts {
					l.kill("w")
					l.restart("w", l.wholeRole("a", "w", every))
					l.until("w", "finished again", finished)
				}
				mended.Store(true)
				if err := n.ReplayDead(context.Background(), api.Pick{}, func(...api.Replayed) error { return nil }); err != nil {
					l.t.Fatal(err)
				}
				l.until("n", "the letter's line", func(st api.Status) bool { return finished(st) && sink.different() == 10 })
				sink.check(l.t, 10, false)
			})
		}
	}
}

// The log goes back to a position whose results are removed. The role reads on where it was.
func TestWholeAfterRecover(t *testing.T) {
	tier.Slow(t)
	const n = 300
	inLab(t, "tap -> a -> sink", func(l *lab) {
		l.disks = l.t.TempDir()
		sink, a := newArrivals(), l.wholeRole("a", "w", time.Second)
		voters := []string{"v1", "v2", "v3"}
		for _, id := range voters {
			l.start(id)
		}
		l.until("v1", "three voters", led(3))
		tap := numbers{n: n, gap: 100 * time.Millisecond}.role()
		l.start("w", tap, a, sink.role())
		st := l.until("w", "on its way", onItsWay)
		old := voters[0]
		if old == st.Leader {
			old = voters[1]
		}
		l.kill(old)
		before := sink.different()
		l.until("w", "later windows", func(api.Status) bool { return sink.different() > before+40 })
		for id := range l.nodes {
			l.kill(id)
		}
		kept := l.restart(old)
		l.until(old, "a recovery", func(st api.Status) bool {
			_, err := kept.Recover(context.Background(), api.Recover{Cluster: st.Cluster})
			return err == nil
		})
		l.restart("w", tap, l.wholeRole("a", "w", time.Second), sink.role())
		l.until("w", "finished", finished)
		sink.check(l.t, n, true)
	})
}

// The eviction of a node that holds input fails the pipeline, and says what is lost.
func TestEvictWithTheInput(t *testing.T) {
	inLab(t, "tap -> a -> sink", func(l *lab) {
		a := l.wholeRole("a", "w", time.Hour)
		n := l.start("n", numbers{n: noEnd, gap: 50 * time.Millisecond}.role(), newArrivals().role())
		l.start("v1")
		l.start("v2")
		l.until("n", "three voters", led(3))
		l.start("w", a)
		l.until("n", "lines in the window", func(st api.Status) bool { return acked(st) > 0 })
		l.kill("w")
		l.until("n", "its death", func(st api.Status) bool { return dead(st, "w") })
		const want = "role a: node w was evicted, and the lines that it held are lost"
		if e, err := n.Evict(context.Background(), api.Evict{Node: "w"}); err != nil || !strings.Contains(strings.Join(e.Notes, ""), want) {
			l.t.Errorf("%+v, %v", e, err)
		}
		l.until("n", want, ofPipeline(func(p api.Pipeline) bool { return p.State == "failed" && strings.HasPrefix(p.Reason, want) }))
	})
}
