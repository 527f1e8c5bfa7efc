package receive

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/health"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/handlercall"
	"weir/stream/send"
	"weir/stream/wire"
)

// flakyRecord is the number of the record that fails twice on healthy nodes.
const flakyRecord = 100

// breaksAtLastAttempt returns a fault that breaks a node at the moment when it gets the third attempt of flakyRecord.
func breaksAtLastAttempt() func(node, record int) error {
	tries := 0
	broken := -1
	return func(node, record int) error {
		if record == flakyRecord {
			tries++
		}
		if record == flakyRecord && tries == 3 {
			broken = node
		}
		return errIf(node == broken || record == flakyRecord && tries < 3, errNoModel)
	}
}

func TestNodeBreaksAtALastAttempt(t *testing.T) {
	const records = 1200
	onBothEdges(t, "one of three", 3, func(t *testing.T, hr *healthRig) {
		hr.startWorkers(3, breaksAtLastAttempt())
		hr.run(&intervalReader{numberedReader{n: records}, 10 * time.Millisecond})
		if len(hr.done) != records || len(hr.dead.stored) > 0 {
			t.Errorf("%d of %d records, and the letters %q", len(hr.done), records, hr.dead.all())
		}
	})
}

func TestLastAttemptOfKeyWaitsForHealthStatus(t *testing.T) {
	for name, c := range map[string]struct {
		standing health.Standing
		vitals   health.Vitals
		age      time.Duration
		want     bool
	}{
		"a young streak":                      {health.Healthy, health.Vitals{Passed: 9, Streak: 1}, 0, true},
		"one bad key":                         {health.Healthy, health.Vitals{Passed: 9, Streak: 1}, minLastAttemptGrace, false},
		"many keys fail":                      {health.Suspect, health.Vitals{Passed: 9, Streak: health.MinFailedKeys}, minLastAttemptGrace, true},
		"the peers fail too":                  {health.FailingLikePeers, health.Vitals{Passed: 9, Streak: 10}, 0, false},
		"a new node, and a verdict that lags": {health.FailingLikePeers, health.Vitals{Streak: 10}, 0, true},
		"a new node, and only bad records":    {health.FailingLikePeers, health.Vitals{Streak: 10}, failureHoldTimeout, false},
		"no peer":                             {health.Unrated, health.Vitals{Streak: 10}, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := new(healthTracker)
				h.worstStatus.Store(uint32(c.standing))
				h.stats, h.streakStartedAt = c.vitals, time.Now().Add(-c.age)
				if got := h.shouldDelayLastAttempt(); got != c.want {
					t.Errorf("awaitsVerdict() = %t, want %t", got, c.want)
				}
			})
		})
	}
}

// The senders' decision on a short streak of failures may still be in transit. A long streak while the peers fail too
// indicates a run of bad records.
func TestShortStreakOfKeysHoldsEachFailure(t *testing.T) {
	for streak, want := range map[uint64]bool{health.MinFailedKeys: true, 2 * health.MinFailedKeys: false} {
		synctest.Test(t, func(t *testing.T) {
			h := new(healthTracker)
			h.worstStatus.Store(uint32(health.FailingLikePeers))
			h.stats = health.Vitals{Passed: 9, Streak: streak}
			h.streakStartedAt = time.Now().Add(-failureHoldTimeout)
			verdict := time.AfterFunc(failureHoldTimeout/2, func() { h.worstStatus.Store(uint32(health.Ejected)) })
			defer verdict.Stop()
			if got := h.awaitRefundDecision(t.Context(), &handlerBatch{Batch: handlercall.Batch{HasKeyed: true}}, func() bool { return false }); got != want {
				t.Errorf("after a streak of %d, the record keeps its attempt: %t, want %t", streak, got, want)
			}
		})
	}
}

// The owner of some keys may recover before the senders eject it. The success that ends its streak says nothing about a
// record that failed during the streak.
func TestOwnerThatRecoversRefundsAHeldFailure(t *testing.T) {
	for streak, want := range map[uint64]bool{health.MinFailedKeys: true, health.MinFailedKeys - 1: false} {
		synctest.Test(t, func(t *testing.T) {
			h := new(healthTracker)
			h.worstStatus.Store(uint32(health.Suspect))
			h.stats = health.Vitals{Passed: 9, Streak: streak}
			time.AfterFunc(failureHoldTimeout/2, func() {
				h.mu.Lock()
				defer h.mu.Unlock()
				h.stats.Streak, h.lastSuccessStartedAt = 0, time.Now()
				h.worstStatus.Store(uint32(health.Healthy))
			})
			if got := h.awaitRefundDecision(t.Context(), &handlerBatch{Batch: handlercall.Batch{HasKeyed: true}}, func() bool { return false }); got != want {
				t.Errorf("after a streak of %d, the record keeps its attempt: %t, want %t", streak, got, want)
			}
		})
	}
}

// After a pause, a sender reopens its links. While only the first is open, there is no evidence that the peers fail in
// the same way.
func TestFirstLinkOfABrokenOwnerAwaitsItsPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hr := newHealthRig(t, 3, true)
		hr.size = 1 // the links to the other two nodes are wanted, but not open
		hr.reassignSlots("", false)
		hr.startWorkers(3, func(_, n int) error { return errIf(n >= 50, errNoModel) })
		hr.source(hr.out, hr.budget, &intervalReader{numberedReader{n: 100}, 10 * time.Millisecond})
		time.Sleep(maxLastAttemptGrace / 2) // virtual time
		if letters := hr.dead.all(); len(letters) > 0 {
			t.Errorf("%d dead letters before any peer was heard", len(letters))
		}
		time.Sleep(10 * time.Minute)
		if letters := hr.dead.all(); len(letters) != 50 {
			t.Errorf("%d dead letters of 50, though no peer has come", len(letters))
		}
	})
}

// A program fails the last attempt of a block line by line, so its handler returns no error.
func TestNodeBreaksAtTheLastAttemptOfABlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hr := newHealthRig(t, 3, false)
		fault := breaksAtLastAttempt()
		for node := range hr.size {
			work := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
				hr.mu.Lock()
				err := fault(node, numberOf(string(r.Body)))
				hr.mu.Unlock()
				if err != nil && r.Attempt == 3 {
					return e.Emit(ctx, stream.Out{Port: stream.PortDead, Body: r.Body, Header: map[string]string{stream.HeaderAttempts: strconv.Itoa(r.Attempt)}})
				}
				if err != nil {
					return err
				}
				return wait.Sleep(ctx, 20*time.Millisecond)
			})
			budget := datapath.NewBudget(0)
			out := send.NewOutlet(send.OutletConfig{Pipeline: "p", Role: "work", Budget: budget})
			defer out.Close()
			hr.linkNode(node, hr.inlet(InletConfig{Role: "work", Handler: work, Capacity: 1, Attempts: 3, Backoff: stream.Backoff{}.OrDefault(),
				Outlet: out, Budget: budget, Dead: hr.dead.Dead}))
		}
		hr.run(&intervalReader{numberedReader{n: 1200}, 10 * time.Millisecond})
		if len(hr.dead.stored) > 0 {
			t.Errorf("letters: %q", hr.dead.all())
		}
	})
}

// Without other records there is no evidence against the node. A bad record therefore gets no further attempt, and its
// dead letter is delayed by at most failureHoldTimeout.
func TestHeldFailureEndsOnAnIdleNode(t *testing.T) {
	for nodes, want := range map[int]time.Duration{1: 0, 3: failureHoldTimeout} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				hr := newHealthRig(t, nodes, false)
				var last time.Time
				hr.startWorkers(3, func(_, record int) error {
					last = time.Now()
					return errIf(record == flakyRecord, errNoModel)
				})
				hr.run(&intervalReader{numberedReader{n: flakyRecord + 1}, 10 * time.Millisecond})
				if late := time.Since(last); hr.runs[flakyRecord] != 3 || len(hr.dead.stored) != 1 || late < want || late > want+failureHoldTimeout/2 {
					t.Errorf("%d attempts and %d letters after %v, want 3 and 1 after %v", hr.runs[flakyRecord], len(hr.dead.stored), late, want)
				}
			})
		})
	}
}

// An owner may have too few keys for the senders to decide. The records that follow its dead letters must then add to
// the evidence.
func TestStreakGrowsBeyondNumberOfKeys(t *testing.T) {
	for keys, want := range map[int]uint64{1: 1, 2: 3 * 2, 3: 3 * 3} {
		in := NewInlet(InletConfig{Attempts: 2, Budget: datapath.NewBudget(0)})
		in.health.stats.Passed, in.health.manyKeysUntil = 9, 40
		for range 3 {
			for attempt := 1; attempt <= 2; attempt++ {
				for slot := range keys {
					recordKeyedCall(in, slot, attempt, errNoModel)
				}
			}
		}
		if got := in.health.stats.Streak; got != want {
			t.Errorf("three bad records of each of %d keys make a streak of %d, want %d", keys, got, want)
		}
	}
}

// Calls that began before a node broke may finish during its streak, and show only then that it owns many keys. Each failed
// key must still count exactly once.
func TestStreakSurvivesLateSuccesses(t *testing.T) {
	for lateAfter := range 2 * health.MinFailedKeys {
		in := NewInlet(InletConfig{Attempts: 3, Budget: datapath.NewBudget(0)})
		call := func(slot, attempt int, err error) {
			recordKeyedCall(in, slot, attempt, err)
		}
		call(0, 1, nil)
		for i := range 3 * health.MinFailedKeys {
			call(i%health.MinFailedKeys, 1+i/health.MinFailedKeys, errNoModel)
			if i == lateAfter {
				call(1, 1, nil)
				call(2, 1, nil)
			}
		}
		if got := in.health.stats.Streak; got != health.MinFailedKeys {
			t.Errorf("with successes after failure %d, the streak is %d, want %d", lateAfter, got, health.MinFailedKeys)
		}
	}
}

// A sender closes a keyed link when it ejects the node, and the inlet then no longer has that sender's assessment. A last
// attempt that was running at that moment must not make a dead letter.
func TestLastAttemptThatOutlastsItsLink(t *testing.T) {
	const records = 800
	synctest.Test(t, func(t *testing.T) {
		hr := newHealthRig(t, 3, true)
		began := time.Now()
		var slowRecord atomic.Int64 // the first record that reaches node 0 after one second
		var isBroken atomic.Bool
		for node := range hr.size {
			work := stream.Each(func(ctx context.Context, r stream.Record, _ stream.Emitter) error {
				if node != 0 || time.Since(began) < time.Second {
					return nil
				}
				number := int64(numberOf(string(r.Body)))
				slowRecord.CompareAndSwap(0, number)
				if number != slowRecord.Load() { // The node breaks once the last attempt of that record has begun.
					return errIf(isBroken.Load(), errNoModel)
				}
				if r.Attempt == 3 {
					isBroken.Store(true)
					for hr.inlets[0].health.status() != health.Unrated && wait.Sleep(ctx, time.Millisecond) == nil {
					}
				}
				return errNoModel
			})
			hr.linkNode(node, hr.inlet(InletConfig{Role: "work", Handler: work, Capacity: 4, Attempts: 3, Backoff: stream.Backoff{}.OrDefault(),
				Dead: hr.dead.Dead}))
		}
		hr.run(&intervalReader{numberedReader{n: records}, 50 * time.Millisecond})
		if hr.ejectedNodes() != "w0" || len(hr.dead.stored) > 0 {
			t.Errorf("ejected %q with the dead letters %q, want w0 and none", hr.ejectedNodes(), hr.dead.all())
		}
	})
}

// recordKeyedCall adds a call with one keyed record, and the result err, to the health stats of an inlet that does not run.
func recordKeyedCall(in *Inlet, slot, attempt int, err error) {
	b := in.newBatch()
	b.add(&wire.Record{Attempt: uint64(attempt), Keyed: true, Slot: uint8(slot)}, &acktrack.Tracker{Slab: &acktrack.Slab{Owner: linkOwner{new(Receiver)}}})
	b.Nack(0, err)
	in.health.recordCall(b)
}
