package receive

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/health"
	"weir/internal/tier"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/send"
	"weir/topology"
)

var (
	errNoModel   = errors.New("cannot open the model")
	errNoProgram = &stream.ConfigError{Err: health.MarkLocal(errors.New("program not found"))}
)

// onBothEdges runs a test once on a plain edge and once on a keyed edge.
func onBothEdges(t *testing.T, name string, nodes int, test func(*testing.T, *healthRig)) {
	for kind, keyed := range map[string]bool{"plain": false, "keyed": true} {
		t.Run(name+", "+kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newHealthRig(t, nodes, keyed)) })
		})
	}
}

func errIf(fails bool, err error) error {
	if fails {
		return err
	}
	return nil
}

func TestBrokenNodesAreEjected(t *testing.T) {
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
		{"always later", 1, 3, 0, stream.Retry(0, errNoModel), "w0"},
	} {
		onBothEdges(t, c.name, 4, func(t *testing.T, hr *healthRig) {
			hr.startWorkers(c.attempts, func(node, n int) error { return errIf(node < c.broken && n >= c.from, c.err) })
			took, stopped := hr.run(&numberedReader{n: records})
			if stopped != "" || len(hr.dead.stored) > 0 || len(hr.done) != records || hr.ejectedNodes() != c.out {
				t.Errorf("%d records and %d letters; out: %q; stopped: %q", len(hr.done), len(hr.dead.stored), hr.ejectedNodes(), stopped)
			}
			if alone := records * 20 * time.Millisecond / time.Duration(4-c.broken); !hr.keyed && took > alone*12/10 {
				t.Errorf("it took %v, and takes %v without the broken nodes", took, alone)
			}
		})
	}
}

// Peers that are waiting for a service are no evidence that the records are bad.
func TestNodeBreaksDuringAnOutage(t *testing.T) {
	onBothEdges(t, "one of three", 3, func(t *testing.T, hr *healthRig) {
		began := time.Now()
		hr.startWorkers(3, func(node, _ int) error {
			age := time.Since(began)
			if node == 0 && age > 3*time.Second {
				return errNoModel
			}
			return errIf(age > 2*time.Second && age < 10*time.Second, stream.Retry(0, errNoModel))
		})
		hr.run(&intervalReader{numberedReader{n: 800}, 50 * time.Millisecond})
		if len(hr.done) != 800 || hr.ejectedNodes() != "w0" {
			t.Errorf("%d records and %d letters; out: %q", len(hr.done), len(hr.dead.stored), hr.ejectedNodes())
		}
	})
}

// Peers that repeatedly fail a few records in a row do not excuse a node that fails all of them.
func TestOwnerBreaksAmongFlakyPeers(t *testing.T) {
	const records = 3000
	synctest.Test(t, func(t *testing.T) {
		hr := newHealthRig(t, 3, true)
		hr.startWorkers(3, func(node, n int) error {
			return errIf(node == 0 && n >= 1000 || n%100 < 8 && hr.runs[n] == 1, errNoModel)
		})
		hr.run(&intervalReader{numberedReader{n: records}, 10 * time.Millisecond})
		if len(hr.done) != records || hr.ejectedNodes() != "w0" {
			t.Errorf("%d records and %d letters; out: %q", len(hr.done), len(hr.dead.stored), hr.ejectedNodes())
		}
	})
}

func TestRepairedNodeIsReadmitted(t *testing.T) {
	onBothEdges(t, "after 20 s", 3, func(t *testing.T, hr *healthRig) {
		repairedAt := time.Now().Add(20 * time.Second)
		var before, after int
		hr.startWorkers(3, func(node, _ int) error {
			if node == 0 && time.Now().Before(repairedAt) {
				before++
				return errNoModel
			}
			if node == 0 {
				after++
			}
			return nil
		})
		hr.run(&intervalReader{numberedReader{n: 800}, 100 * time.Millisecond})
		if hr.ejectedNodes() != "w0" || !hr.findings[len(hr.findings)-1].Over || len(hr.dead.stored) > 0 || before > 30 || after < 80 {
			t.Errorf("it failed %d records and handled %d, with %d letters: %+v", before, after, len(hr.dead.stored), hr.findings)
		}
	})
}

// A node acts on the worst health status that any sender has given it. A sender that has no records must therefore also
// learn that the node has recovered.
func TestIdleSenderLearnsOfARecovery(t *testing.T) {
	onBothEdges(t, "after 20 s", 3, func(t *testing.T, hr *healthRig) {
		mended := time.Now().Add(20 * time.Second)
		hr.startWorkers(3, func(node, _ int) error { return errIf(node == 0 && time.Now().Before(mended), errNoModel) })
		idle := send.NewOutlet(send.OutletConfig{Pipeline: "p", Role: "tap", Budget: datapath.NewBudget(0)})
		defer idle.Close()
		idle.Revise([]topology.Edge{hr.edge}, "")
		hr.source(hr.out, hr.budget, &intervalReader{numberedReader{n: 1000}, 100 * time.Millisecond})
		time.Sleep(10 * time.Second) // virtual time
		for i, in := range hr.inlets {
			hr.linkOf("n1", idle, hr.edge, in, healthNodeID(i))
		}
		time.Sleep(80 * time.Second)
		if got := hr.inlets[0].health.status(); got != health.Healthy {
			t.Errorf("the standing is %d, a minute after the node was mended", got)
		}
	})
}

// When the first record arrives, nothing is known about any node.
func TestOnlyRecordFindsTheNodeThatWorks(t *testing.T) {
	for good := range 4 {
		onBothEdges(t, fmt.Sprint(good), 4, func(t *testing.T, hr *healthRig) {
			hr.startWorkers(3, func(node, _ int) error { return errIf(node != good, errNoModel) })
			hr.run(&intervalReader{numberedReader{n: 1}, time.Second})
			if len(hr.done) != 1 {
				t.Errorf("letters: %q", hr.dead.all())
			}
		})
	}
}

func TestSingleAttemptOnBrokenNode(t *testing.T) {
	onBothEdges(t, "one of three", 3, func(t *testing.T, hr *healthRig) {
		hr.startWorkers(1, func(node, _ int) error { return errIf(node == 0, errNoModel) })
		hr.run(&intervalReader{numberedReader{n: 600}, 50 * time.Millisecond})
		for n, runs := range hr.runs {
			if runs != 1 {
				t.Errorf("record %d ran %d times", n, runs)
			}
		}
		if hr.ejectedNodes() != "w0" || len(hr.dead.stored) > 30 {
			t.Errorf("%d letters; out: %q", len(hr.dead.stored), hr.ejectedNodes())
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
			onBothEdges(t, fmt.Sprint(name, ", attempts ", attempts), 4, func(t *testing.T, hr *healthRig) {
				hr.startWorkers(attempts, func(_, n int) error { return errIf(bad(n), errNoModel) })
				time.Sleep(time.Second) // virtual time: lets the links open
				hr.run(&numberedReader{n: records})
				for n, runs := range hr.runs {
					if bad(n) && runs != attempts || !bad(n) && runs != 1 {
						t.Fatalf("record %d ran %d times", n, runs)
					}
				}
				if hr.ejectedNodes() != "" || len(hr.done)+len(hr.dead.stored) != records {
					t.Errorf("%d records and %d letters: %+v", len(hr.done), len(hr.dead.stored), hr.findings)
				}
			})
		}
	}
}

func TestServiceThatFailsForAllBlamesNoNode(t *testing.T) {
	onBothEdges(t, "an outage", 4, func(t *testing.T, hr *healthRig) {
		began := time.Now()
		hr.startWorkers(3, func(int, int) error {
			return errIf(time.Since(began) > time.Second && time.Since(began) < 4*time.Second, stream.Retry(0, errNoModel))
		})
		hr.run(&intervalReader{numberedReader{n: 800}, 10 * time.Millisecond})
		if hr.ejectedNodes() != "" {
			t.Errorf("%+v", hr.findings)
		}
	})
	onBothEdges(t, "at random", 4, func(t *testing.T, hr *healthRig) {
		dice := rand.New(rand.NewPCG(1, 1))
		hr.startWorkers(3, func(int, int) error { return errIf(dice.IntN(10) < 3, errNoModel) })
		hr.run(&numberedReader{n: 800})
		if hr.ejectedNodes() != "" {
			t.Errorf("%+v", hr.findings)
		}
	})
}

func TestProgramMissingEverywhereStopsRun(t *testing.T) {
	for name, from := range map[string]int{"any record": 0, "the last record": 99} {
		onBothEdges(t, name, 3, func(t *testing.T, hr *healthRig) {
			hr.startWorkers(3, func(_, n int) error { return errIf(n >= from, errNoProgram) })
			if took, stopped := hr.run(&numberedReader{n: 100}); stopped != "role work: program not found" || took > 30*time.Second {
				t.Errorf("after %v: %q", took, stopped)
			}
		})
	}
}

func TestProgramMissingEverywhereStopsSingleAttemptRun(t *testing.T) {
	onBothEdges(t, "one record", 3, func(t *testing.T, hr *healthRig) {
		hr.startWorkers(1, func(int, int) error { return errNoProgram })
		if _, stopped := hr.run(&numberedReader{n: 1}); stopped != "role work: program not found" {
			t.Errorf("stopped: %q", stopped)
		}
	})
}

func TestHungWriteGoesElsewhere(t *testing.T) {
	const records = 700
	for name, write := range map[string]func(context.Context) error{
		"it hangs":         func(ctx context.Context) error { return wait.Sleep(ctx, time.Hour) },
		"the disk is full": func(context.Context) error { return stream.Retry(0, health.MarkLocal(errors.New("no space"))) },
	} {
		onBothEdges(t, name, 2, func(t *testing.T, hr *healthRig) {
			began := time.Now()
			hr.startSinks(func(ctx context.Context, node int) error {
				if age := time.Since(began); node == 0 && age > time.Second && age < 30*time.Second {
					return write(ctx)
				}
				return nil
			})
			hr.run(&intervalReader{numberedReader{n: records}, 100 * time.Millisecond})
			if len(hr.done) != records || hr.ejectedNodes() != "w0" {
				t.Fatalf("%d records: %+v", len(hr.done), hr.findings)
			}
			if f := hr.findings[len(hr.findings)-1]; f.Cause != health.CauseHung || f.Since.Sub(began) > 13*time.Second || !f.Over {
				t.Errorf("%+v", hr.findings)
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
		onBothEdges(t, name, 3, func(t *testing.T, hr *healthRig) {
			began := time.Now()
			hr.startSinks(func(ctx context.Context, _ int) error { return wait.Sleep(ctx, pause(time.Since(began))) })
			hr.run(&intervalReader{numberedReader{n: 500}, 100 * time.Millisecond})
			if len(hr.done) != 500 || hr.ejectedNodes() != "" {
				t.Errorf("%d records: %+v", len(hr.done), hr.findings)
			}
		})
	}
}
