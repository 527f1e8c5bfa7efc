package stream

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
	"weir/internal/health"
)

// flaky is the record that fails twice on sound nodes.
const flaky = 100

// breaksAtLastAttempt returns a fault that breaks the node which gets the third attempt of flaky, at that very moment.
func breaksAtLastAttempt() func(node, record int) error {
	tries := 0
	broken := -1
	return func(node, record int) error {
		if record == flaky {
			tries++
		}
		if record == flaky && tries == 3 {
			broken = node
		}
		return errIf(node == broken || record == flaky && tries < 3, errNoModel)
	}
}

func TestNodeBreaksAtALastAttempt(t *testing.T) {
	const records = 1200
	onBothEdges(t, "one of three", 3, func(t *testing.T, w *ward) {
		w.workers(3, breaksAtLastAttempt())
		w.run(&dripping{numbers{n: records}, 10 * time.Millisecond})
		if len(w.done) != records || len(w.dead.letters) > 0 {
			t.Errorf("%d of %d records, and the letters %q", len(w.done), records, w.dead.all())
		}
	})
}

func TestLastAttemptOfAKeyAwaitsTheVerdict(t *testing.T) {
	for name, c := range map[string]struct {
		standing health.Standing
		vitals   health.Vitals
		age      time.Duration
		want     bool
	}{
		"a young streak":                      {health.Healthy, health.Vitals{Passed: 9, Streak: 1}, 0, true},
		"one bad key":                         {health.Healthy, health.Vitals{Passed: 9, Streak: 1}, graceMin, false},
		"many keys fail":                      {health.Suspect, health.Vitals{Passed: 9, Streak: health.MinFailedKeys}, graceMin, true},
		"the peers fail too":                  {health.FailingLikePeers, health.Vitals{Passed: 9, Streak: 10}, 0, false},
		"a new node, and a verdict that lags": {health.FailingLikePeers, health.Vitals{Streak: 10}, 0, true},
		"a new node, and only bad records":    {health.FailingLikePeers, health.Vitals{Streak: 10}, holdFor, false},
		"no peer":                             {health.Unrated, health.Vitals{Streak: 10}, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				in := new(Inlet)
				in.verdict.Store(uint32(c.standing))
				in.vitals.now, in.vitals.since = c.vitals, time.Now().Add(-c.age)
				if got := in.awaitsVerdict(); got != c.want {
					t.Errorf("awaitsVerdict() = %t, want %t", got, c.want)
				}
			})
		})
	}
}

// The senders' verdict on a short streak may be under way. A long one beside peers that fail too is a run of bad records.
func TestShortStreakOfKeysIsHeldAnew(t *testing.T) {
	for streak, want := range map[uint64]bool{health.MinFailedKeys: true, 2 * health.MinFailedKeys: false} {
		synctest.Test(t, func(t *testing.T) {
			in := new(Inlet)
			in.verdict.Store(uint32(health.FailingLikePeers))
			in.vitals.now = health.Vitals{Passed: 9, Streak: streak}
			in.vitals.since = time.Now().Add(-holdFor)
			verdict := time.AfterFunc(holdFor/2, func() { in.verdict.Store(uint32(health.Ejected)) })
			defer verdict.Stop()
			if got := in.provesSick(t.Context(), &Batch{keyed: true}, new(Receiver)); got != want {
				t.Errorf("after a streak of %d, the record keeps its attempt: %t, want %t", streak, got, want)
			}
		})
	}
}

// An owner may be broken for less time than a verdict takes. The pass that ends its streak says nothing about a record that failed in it.
func TestOwnerThatRecoversRefundsAHeldFailure(t *testing.T) {
	for streak, want := range map[uint64]bool{health.MinFailedKeys: true, health.MinFailedKeys - 1: false} {
		synctest.Test(t, func(t *testing.T) {
			in := new(Inlet)
			in.verdict.Store(uint32(health.Suspect))
			in.vitals.now = health.Vitals{Passed: 9, Streak: streak}
			time.AfterFunc(holdFor/2, func() {
				in.vitals.mu.Lock()
				defer in.vitals.mu.Unlock()
				in.vitals.now.Streak, in.vitals.fit = 0, time.Now()
				in.verdict.Store(uint32(health.Healthy))
			})
			if got := in.provesSick(t.Context(), &Batch{keyed: true}, new(Receiver)); got != want {
				t.Errorf("after a streak of %d, the record keeps its attempt: %t, want %t", streak, got, want)
			}
		})
	}
}

// After a pause a sender opens its links anew. While the first is the only one, nothing shows that the peers fail alike.
func TestFirstLinkOfABrokenOwnerAwaitsItsPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWard(t, 3, true)
		w.size = 1 // The links of the other two are wanted, but not open.
		w.route("", false)
		w.workers(3, func(_, n int) error { return errIf(n >= 50, errNoModel) })
		w.source(w.out, w.budget, &dripping{numbers{n: 100}, 10 * time.Millisecond})
		time.Sleep(graceMax / 2) // The time is virtual.
		if letters := w.dead.all(); len(letters) > 0 {
			t.Errorf("%d dead letters before any peer was heard", len(letters))
		}
		time.Sleep(10 * time.Minute)
		if letters := w.dead.all(); len(letters) != 50 {
			t.Errorf("%d dead letters of 50, though no peer has come", len(letters))
		}
	})
}

// An owner may have too few keys for a verdict. The records that follow its dead letters must add to the evidence.
func TestStreakOutgrowsTheKeys(t *testing.T) {
	for keys, want := range map[int]uint64{1: 1, 2: 3 * 2, 3: 3 * 3} {
		in := &Inlet{cfg: InletConfig{Attempts: 2}}
		in.vitals.now.Passed, in.vitals.manyUntil = 9, 40
		for range 3 {
			for attempt := 1; attempt <= 2; attempt++ {
				for slot := range keys {
					b := &Batch{in: in, keyed: true, Records: []Record{{Attempt: attempt}}}
					b.emitters = []*emitter{{b: b, slot: uint8(slot), nack: errNoModel}}
					in.vitals.note(b)
				}
			}
		}
		if got := in.vitals.now.Streak; got != want {
			t.Errorf("three bad records of each of %d keys make a streak of %d, want %d", keys, got, want)
		}
	}
}

// A program fails a block's last attempt line by line, and its handler returns no error.
func TestNodeBreaksAtTheLastAttemptOfABlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWard(t, 3, false)
		fault := breaksAtLastAttempt()
		for node := range w.size {
			work := Each(func(ctx context.Context, r Record, e Emitter) error {
				w.mu.Lock()
				err := fault(node, numberOf(string(r.Body)))
				w.mu.Unlock()
				if err != nil && r.Attempt == 3 {
					return e.Emit(ctx, Out{Port: PortDead, Body: r.Body, Header: map[string]string{HeaderAttempts: strconv.Itoa(r.Attempt)}})
				}
				if err != nil {
					return err
				}
				return wait.Sleep(ctx, 20*time.Millisecond)
			})
			budget := NewBudget(0)
			out := NewOutlet(OutletConfig{Pipeline: "p", Role: "work", Budget: budget})
			defer out.Close()
			w.join(node, w.inlet(InletConfig{Role: "work", Handler: work, Capacity: 1, Attempts: 3, Backoff: Backoff{}.OrDefault(),
				Outlet: out, Budget: budget, Dead: w.dead.Dead}))
		}
		w.run(&dripping{numbers{n: 1200}, 10 * time.Millisecond})
		if len(w.dead.letters) > 0 {
			t.Errorf("letters: %q", w.dead.all())
		}
	})
}

// Without other records nothing speaks against the node. So a bad record gets no further attempt, and its letter is late by holdFor at most.
func TestHeldFailureEndsOnAnIdleNode(t *testing.T) {
	for nodes, want := range map[int]time.Duration{1: 0, 3: holdFor} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWard(t, nodes, false)
				var last time.Time
				w.workers(3, func(_, record int) error {
					last = time.Now()
					return errIf(record == flaky, errNoModel)
				})
				w.run(&dripping{numbers{n: flaky + 1}, 10 * time.Millisecond})
				if late := time.Since(last); w.runs[flaky] != 3 || len(w.dead.letters) != 1 || late < want || late > want+holdFor/2 {
					t.Errorf("%d attempts and %d letters after %v, want 3 and 1 after %v", w.runs[flaky], len(w.dead.letters), late, want)
				}
			})
		})
	}
}
