package stream

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
	"weir/internal/health"
	"weir/internal/tier"
	"weir/topology"
)

var (
	errNoModel   = errors.New("cannot open the model")
	errNoProgram = &ConfigError{health.MarkLocal(errors.New("program not found"))}
)

// onBothEdges runs a test on a plain edge and on a keyed one.
func onBothEdges(t *testing.T, name string, nodes int, test func(*testing.T, *ward)) {
	for kind, keyed := range map[string]bool{"plain": false, "keyed": true} {
		t.Run(name+", "+kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newWard(t, nodes, keyed)) })
		})
	}
}

func errIf(fails bool, err error) error {
	if fails {
		return err
	}
	return nil
}

func TestBrokenNodesAreTakenOut(t *testing.T) {
	const records = 600
	for _, c := range []struct {
		name             string
		broken, attempts int
		from             int // the first record that fails
		err              error
		out              string
	}{
		{"one", 1, 3, 0, errNoModel, "w0"},
		{"two, later", 2, 3, 100, errNoModel, "w0 w1"},
		{"more than there are attempts", 3, 2, 0, errNoModel, "w0 w1 w2"},
		{"no program", 1, 3, 0, errNoProgram, "w0"},
		{"always later", 1, 3, 0, Retry(0, errNoModel), "w0"},
	} {
		onBothEdges(t, c.name, 4, func(t *testing.T, w *ward) {
			w.workers(c.attempts, func(node, n int) error { return errIf(node < c.broken && n >= c.from, c.err) })
			took, stopped := w.run(&numbers{n: records})
			if stopped != "" || len(w.dead.letters) > 0 || len(w.done) != records || w.takenOut() != c.out {
				t.Errorf("%d records and %d letters; out: %q; stopped: %q", len(w.done), len(w.dead.letters), w.takenOut(), stopped)
			}
			if alone := records * 20 * time.Millisecond / time.Duration(4-c.broken); !w.keyed && took > alone*12/10 {
				t.Errorf("it took %v, and takes %v without the broken nodes", took, alone)
			}
		})
	}
}

// Peers that wait for a service do not show that the records are bad.
func TestNodeBreaksDuringAnOutage(t *testing.T) {
	onBothEdges(t, "one of three", 3, func(t *testing.T, w *ward) {
		began := time.Now()
		w.workers(3, func(node, _ int) error {
			age := time.Since(began)
			if node == 0 && age > 3*time.Second {
				return errNoModel
			}
			return errIf(age > 2*time.Second && age < 10*time.Second, Retry(0, errNoModel))
		})
		w.run(&dripping{numbers{n: 800}, 50 * time.Millisecond})
		if len(w.done) != 800 || w.takenOut() != "w0" {
			t.Errorf("%d records and %d letters; out: %q", len(w.done), len(w.dead.letters), w.takenOut())
		}
	})
}

// Peers that fail a few records in a row, time and again, do not excuse a node that fails them all.
func TestOwnerBreaksAmongFlakyPeers(t *testing.T) {
	const records = 3000
	synctest.Test(t, func(t *testing.T) {
		w := newWard(t, 3, true)
		w.workers(3, func(node, n int) error {
			return errIf(node == 0 && n >= 1000 || n%100 < 8 && w.runs[n] == 1, errNoModel)
		})
		w.run(&dripping{numbers{n: records}, 10 * time.Millisecond})
		if len(w.done) != records || w.takenOut() != "w0" {
			t.Errorf("%d records and %d letters; out: %q", len(w.done), len(w.dead.letters), w.takenOut())
		}
	})
}

func TestMendedNodeReturns(t *testing.T) {
	onBothEdges(t, "after 20 s", 3, func(t *testing.T, w *ward) {
		mended := time.Now().Add(20 * time.Second)
		var before, after int
		w.workers(3, func(node, _ int) error {
			if node == 0 && time.Now().Before(mended) {
				before++
				return errNoModel
			}
			if node == 0 {
				after++
			}
			return nil
		})
		w.run(&dripping{numbers{n: 800}, 100 * time.Millisecond})
		if w.takenOut() != "w0" || !w.findings[len(w.findings)-1].Over || len(w.dead.letters) > 0 || before > 30 || after < 80 {
			t.Errorf("it failed %d records and handled %d, with %d letters: %+v", before, after, len(w.dead.letters), w.findings)
		}
	})
}

// A node obeys the worst verdict of its senders. So one that sends nothing must also hear that the node works again.
func TestIdleSenderLearnsOfARecovery(t *testing.T) {
	onBothEdges(t, "after 20 s", 3, func(t *testing.T, w *ward) {
		mended := time.Now().Add(20 * time.Second)
		w.workers(3, func(node, _ int) error { return errIf(node == 0 && time.Now().Before(mended), errNoModel) })
		idle := NewOutlet(OutletConfig{Pipeline: "p", Role: "tap", Budget: NewBudget(0)})
		defer idle.Close()
		idle.Revise([]topology.Edge{w.edge}, "")
		w.source(w.out, w.budget, &dripping{numbers{n: 1000}, 100 * time.Millisecond})
		time.Sleep(10 * time.Second) // The time is virtual.
		for i, in := range w.inlets {
			w.linkOf("n1", idle, w.edge, in, wardNode(i))
		}
		time.Sleep(80 * time.Second)
		if got := w.inlets[0].standing(); got != health.Healthy {
			t.Errorf("the standing is %d, a minute after the node was mended", got)
		}
	})
}

// Nothing is known of any node when the first record comes.
func TestOnlyRecordFindsTheNodeThatWorks(t *testing.T) {
	for good := range 4 {
		onBothEdges(t, fmt.Sprint(good), 4, func(t *testing.T, w *ward) {
			w.workers(3, func(node, _ int) error { return errIf(node != good, errNoModel) })
			w.run(&dripping{numbers{n: 1}, time.Second})
			if len(w.done) != 1 {
				t.Errorf("letters: %q", w.dead.all())
			}
		})
	}
}

func TestOneAttemptOnABrokenNode(t *testing.T) {
	onBothEdges(t, "one of three", 3, func(t *testing.T, w *ward) {
		w.workers(1, func(node, _ int) error { return errIf(node == 0, errNoModel) })
		w.run(&dripping{numbers{n: 600}, 50 * time.Millisecond})
		for n, runs := range w.runs {
			if runs != 1 {
				t.Errorf("record %d ran %d times", n, runs)
			}
		}
		if w.takenOut() != "w0" || len(w.dead.letters) > 30 {
			t.Errorf("%d letters; out: %q", len(w.dead.letters), w.takenOut())
		}
	})
}

func TestBadRecordsBlameNoNode(t *testing.T) {
	tier.Slow(t)
	const records = 400
	for name, bad := range map[string]func(int) bool{
		"all":         func(int) bool { return true },
		"a run":       func(n int) bool { return n >= 100 && n < 250 },
		"a short run": func(n int) bool { return n >= 100 && n < 110 },
		"the last":    func(n int) bool { return n >= records-10 },
		"each fourth": func(n int) bool { return n%4 == 3 },
	} {
		for _, attempts := range []int{1, 3} {
			onBothEdges(t, fmt.Sprint(name, ", attempts ", attempts), 4, func(t *testing.T, w *ward) {
				w.workers(attempts, func(_, n int) error { return errIf(bad(n), errNoModel) })
				time.Sleep(time.Second) // The links open, in virtual time.
				w.run(&numbers{n: records})
				for n, runs := range w.runs {
					if bad(n) && runs != attempts || !bad(n) && runs != 1 {
						t.Fatalf("record %d ran %d times", n, runs)
					}
				}
				if w.takenOut() != "" || len(w.done)+len(w.dead.letters) != records {
					t.Errorf("%d records and %d letters: %+v", len(w.done), len(w.dead.letters), w.findings)
				}
			})
		}
	}
}

func TestServiceThatFailsForAllBlamesNoNode(t *testing.T) {
	onBothEdges(t, "an outage", 4, func(t *testing.T, w *ward) {
		began := time.Now()
		w.workers(3, func(int, int) error {
			return errIf(time.Since(began) > time.Second && time.Since(began) < 4*time.Second, Retry(0, errNoModel))
		})
		w.run(&dripping{numbers{n: 800}, 10 * time.Millisecond})
		if w.takenOut() != "" {
			t.Errorf("%+v", w.findings)
		}
	})
	onBothEdges(t, "at random", 4, func(t *testing.T, w *ward) {
		dice := rand.New(rand.NewPCG(1, 1))
		w.workers(3, func(int, int) error { return errIf(dice.IntN(10) < 3, errNoModel) })
		w.run(&numbers{n: 800})
		if w.takenOut() != "" {
			t.Errorf("%+v", w.findings)
		}
	})
}

func TestProgramThatNoNodeHasStopsTheRun(t *testing.T) {
	for name, from := range map[string]int{"any record": 0, "the last record": 99} {
		onBothEdges(t, name, 3, func(t *testing.T, w *ward) {
			w.workers(3, func(_, n int) error { return errIf(n >= from, errNoProgram) })
			if took, stopped := w.run(&numbers{n: 100}); stopped != "role work: program not found" || took > 30*time.Second {
				t.Errorf("after %v: %q", took, stopped)
			}
		})
	}
}

func TestProgramThatNoNodeHasStopsARunWithOneAttempt(t *testing.T) {
	onBothEdges(t, "one record", 3, func(t *testing.T, w *ward) {
		w.workers(1, func(int, int) error { return errNoProgram })
		if _, stopped := w.run(&numbers{n: 1}); stopped != "role work: program not found" {
			t.Errorf("stopped: %q", stopped)
		}
	})
}

func TestHungWriteGoesElsewhere(t *testing.T) {
	const records = 700
	for name, write := range map[string]func(context.Context) error{
		"it hangs":         func(ctx context.Context) error { return wait.Sleep(ctx, time.Hour) },
		"the disk is full": func(context.Context) error { return Retry(0, health.MarkLocal(errors.New("no space"))) },
	} {
		onBothEdges(t, name, 2, func(t *testing.T, w *ward) {
			began := time.Now()
			w.sinks(func(ctx context.Context, node int) error {
				if age := time.Since(began); node == 0 && age > time.Second && age < 30*time.Second {
					return write(ctx)
				}
				return nil
			})
			w.run(&dripping{numbers{n: records}, 100 * time.Millisecond})
			if len(w.done) != records || w.takenOut() != "w0" {
				t.Fatalf("%d records: %+v", len(w.done), w.findings)
			}
			if f := w.findings[len(w.findings)-1]; f.Cause != health.CauseHung || f.Since.Sub(began) > 13*time.Second || !f.Over {
				t.Errorf("%+v", w.findings)
			}
		})
	}
}

func TestSlowStoreIsBackpressure(t *testing.T) {
	for name, pause := range map[string]func(age time.Duration) time.Duration{
		"always slow": func(time.Duration) time.Duration { return 40 * time.Second },
		"it stands": func(age time.Duration) time.Duration {
			if age < 5*time.Second {
				return 0
			}
			return 90*time.Second - age
		},
	} {
		onBothEdges(t, name, 3, func(t *testing.T, w *ward) {
			began := time.Now()
			w.sinks(func(ctx context.Context, _ int) error { return wait.Sleep(ctx, pause(time.Since(began))) })
			w.run(&dripping{numbers{n: 500}, 100 * time.Millisecond})
			if len(w.done) != 500 || w.takenOut() != "" {
				t.Errorf("%d records: %+v", len(w.done), w.findings)
			}
		})
	}
}
