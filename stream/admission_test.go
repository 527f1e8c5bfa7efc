package stream

import (
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/failure/breaker"
	"weir/stream/internal/batching"
)

func newDispatchLock() *dispatchLock {
	lock := new(dispatchLock)
	lock.dispatchCond.L = &lock.mu
	return lock
}

// awaitAllowance waits for a rule as a dispatcher does, so it deadlocks if the rule does not wake it. The caller must hold
// lock.mu.
func awaitAllowance(lock *dispatchLock, rule admissionRule) (records int, waited time.Duration) {
	start := time.Now()
	for rule.allowance(intakeState{}) == 0 {
		lock.dispatchCond.Wait()
	}
	return rule.allowance(intakeState{}), time.Since(start)
}

func TestAllowance(t *testing.T) {
	quota := &callQuota{remaining: func() int64 { return 5 }}
	memory := &memoryRule{cfg: &InletConfig{Capacity: 50, Budget: NewBudget(0)}, pool: &batching.HandlerPool{OutputBytesPerRecord: 1 << 30}}
	memory.outletOverBudget.Store(true)
	halted := intakeState{isHalted: true, canReturn: true}
	for name, c := range map[string]struct {
		rule  admissionRule
		state intakeState
		want  int
	}{
		"not paused":              {&pauseRule{}, intakeState{}, unlimitedRecords},
		"paused":                  {&pauseRule{isOn: true}, intakeState{}, 0},
		"quota":                   {quota, intakeState{busyRecords: 2}, 3},
		"quota exceeded":          {quota, intakeState{busyRecords: 6}, 0},
		"quota during a halt":     {quota, halted, unlimitedRecords},
		"halt that returns":       {&haltRule{requested: HaltReturning}, halted, unlimitedRecords},
		"halt with keyed input":   {&haltRule{requested: HaltReturning}, intakeState{isHalted: true}, 0},
		"large outputs":           {memory, intakeState{busyRecords: 1}, 0},
		"large outputs, but idle": {memory, intakeState{}, unlimitedRecords},
		"halt that holds":         {&haltRule{requested: HaltHolding}, halted, 0},
		"the strictest rule wins": {admissionRules{&pauseRule{}, quota, &rateLimiter{}, &breakerRule{}}, intakeState{}, 5},
	} {
		if got := c.rule.allowance(c.state); got != c.want {
			t.Errorf("%s: got an allowance of %d, want %d", name, got, c.want)
		}
	}
}

func TestHaltRuleAppliesOnlyWhileSlow(t *testing.T) {
	isSlow, halts := false, 0
	h := &haltRule{lock: newDispatchLock(), requested: HaltHolding, isSlow: func() bool { return isSlow }, onHalt: func() { halts++ }}
	for _, isSlow = range []bool{false, true, true, false} {
		h.reevaluate()
		if h.isActive() != isSlow {
			t.Errorf("halted is %t, want %t", h.isActive(), isSlow)
		}
	}
	if halts != 1 {
		t.Errorf("onHalt was called %d times, want 1", halts)
	}
}

func TestRateLimiterChargesOnlyForCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &rateLimiter{Rate: Rate{PerSecond: 2, Lines: true}, lock: newDispatchLock()}
		l.lock.mu.Lock()
		defer l.lock.mu.Unlock()
		for isHalted, want := range map[bool]time.Duration{true: 0, false: 2 * time.Second} {
			admissionRules{new(haltRule), l}.onCallStart(newDetachedBatch("a\nb\nc\nd"), intakeState{isHalted: isHalted}, time.Now())
			if _, waited := awaitAllowance(l.lock, l); waited.Round(time.Millisecond) != want {
				t.Errorf("halted is %t: waited %v after four lines, want %v", isHalted, waited, want)
			}
		}
	})
}

func TestOpenBreakerAdmitsOneProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := &InletConfig{Attempts: 3, Breaker: new(breaker.Config), Log: slog.New(slog.DiscardHandler)}
		br := &breakerRule{
			cfg: cfg, lock: newDispatchLock(), health: new(healthTracker), circuit: breaker.New(*cfg.Breaker, cfg.Attempts),
			input: breakerInput{state: func() (s intakeState) { return s }}, isStopped: true,
		}
		for seq := uint64(1); seq < 100 && !br.circuit.IsOpen(); seq++ {
			br.CallFailed(&Record{ID: ID{Seq: seq}, From: "tap", Attempt: 1}, breaker.Mark(errors.New("down"), breaker.Unavailable))
		}
		br.lock.mu.Lock()
		probe := newDetachedBatch("a")
		for !probe.call.probe { // The breaker skips some records.
			if records, _ := awaitAllowance(br.lock, br); records != 1 {
				t.Fatalf("got an allowance of %d while the breaker is open, want 1", records)
			}
			br.onCallStart(probe, intakeState{}, time.Now())
		}
		if got := br.allowance(intakeState{}); got != 0 {
			t.Errorf("got an allowance of %d during a probe, want 0", got)
		}
		br.reportSuccessAndUnlock(&probe.Records[0])
		if got := br.allowance(intakeState{}); got != unlimitedRecords {
			t.Errorf("got an allowance of %d after a success, want no limit", got)
		}
	})
}
