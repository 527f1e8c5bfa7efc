package receive

import (
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/failure/breaker"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/admission"
	"weir/stream/internal/batching"
)

func newDispatchLock() *admission.Mutex {
	lock := new(admission.Mutex)
	lock.dispatchCond.L = &lock.mu
	return lock
}

// awaitAllowance waits for a rule as a dispatcher does, so it deadlocks if the rule does not wake it. The caller must hold
// lock.mu.
func awaitAllowance(lock *admission.Mutex, rule admission.Rule) (records int, waited time.Duration) {
	start := time.Now()
	for rule.Allowance(admission.State{}) == 0 {
		lock.dispatchCond.Wait()
	}
	return rule.Allowance(admission.State{}), time.Since(start)
}

func TestAllowance(t *testing.T) {
	quota := &admission.Quota{Remaining: func() int64 { return 5 }}
	memory := &memoryRule{cfg: &InletConfig{Capacity: 50, Budget: datapath.NewBudget(0)}, pool: &batching.HandlerPool{OutputBytesPerRecord: 1 << 30}}
	memory.outletOverBudget.Store(true)
	halted := admission.State{IsHalted: true, CanReturn: true}
	for name, c := range map[string]struct {
		rule  admission.Rule
		state admission.State
		want  int
	}{
		"not paused":              {&admission.Pause{}, admission.State{}, admission.Unlimited},
		"paused":                  {&admission.Pause{IsOn: true}, admission.State{}, 0},
		"quota":                   {quota, admission.State{BusyRecords: 2}, 3},
		"quota exceeded":          {quota, admission.State{BusyRecords: 6}, 0},
		"quota during a halt":     {quota, halted, admission.Unlimited},
		"halt that returns":       {&admission.Halt{requested: datapath.HaltReturning}, halted, admission.Unlimited},
		"halt with keyed input":   {&admission.Halt{requested: datapath.HaltReturning}, admission.State{IsHalted: true}, 0},
		"large outputs":           {memory, admission.State{BusyRecords: 1}, 0},
		"large outputs, but idle": {memory, admission.State{}, admission.Unlimited},
		"halt that holds":         {&admission.Halt{requested: datapath.HaltHolding}, halted, 0},
		"the strictest rule wins": {admission.Rules{&admission.Pause{}, quota, &admission.RateLimit{}, &admission.Breaker{}}, admission.State{}, 5},
	} {
		if got := c.rule.Allowance(c.state); got != c.want {
			t.Errorf("%s: got an allowance of %d, want %d", name, got, c.want)
		}
	}
}

func TestHaltRuleAppliesOnlyWhileSlow(t *testing.T) {
	isSlow, halts := false, 0
	h := &admission.Halt{lock: newDispatchLock(), requested: datapath.HaltHolding, IsSlow: func() bool { return isSlow }, OnHalt: func() { halts++ }}
	for _, isSlow = range []bool{false, true, true, false} {
		h.Reevaluate()
		if h.IsActive() != isSlow {
			t.Errorf("halted is %t, want %t", h.IsActive(), isSlow)
		}
	}
	if halts != 1 {
		t.Errorf("onHalt was called %d times, want 1", halts)
	}
}

func TestRateLimiterChargesOnlyForCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &admission.RateLimit{Rate: datapath.Rate{PerSecond: 2, Lines: true}, lock: newDispatchLock()}
		l.lock.mu.Lock()
		defer l.lock.mu.Unlock()
		for isHalted, want := range map[bool]time.Duration{true: 0, false: 2 * time.Second} {
			admission.Rules{new(admission.Halt), l}.OnCallStart(newDetachedBatch("a\nb\nc\nd"), admission.State{IsHalted: isHalted}, time.Now())
			if _, waited := awaitAllowance(l.lock, l); waited.Round(time.Millisecond) != want {
				t.Errorf("halted is %t: waited %v after four lines, want %v", isHalted, waited, want)
			}
		}
	})
}

func TestOpenBreakerAdmitsOneProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := &InletConfig{Attempts: 3, Breaker: new(breaker.Config), Log: slog.New(slog.DiscardHandler)}
		br := &admission.Breaker{
			cfg: cfg, lock: newDispatchLock(), health: new(healthTracker), circuit: breaker.New(*cfg.Breaker, cfg.Attempts),
			input: breakerInput{state: func() (s admission.State) { return s }}, isStopped: true,
		}
		for seq := uint64(1); seq < 100 && !br.circuit.IsOpen(); seq++ {
			br.CallFailed(&stream.Record{ID: stream.ID{Seq: seq}, From: "tap", Attempt: 1}, breaker.Mark(errors.New("down"), breaker.Unavailable))
		}
		br.lock.mu.Lock()
		probe := newDetachedBatch("a")
		for !probe.call.probe { // The breaker skips some records.
			if records, _ := awaitAllowance(br.lock, br); records != 1 {
				t.Fatalf("got an allowance of %d while the breaker is open, want 1", records)
			}
			br.OnCallStart(probe, admission.State{}, time.Now())
		}
		if got := br.Allowance(admission.State{}); got != 0 {
			t.Errorf("got an allowance of %d during a probe, want 0", got)
		}
		br.reportSuccessAndUnlock(&probe.Records[0])
		if got := br.Allowance(admission.State{}); got != admission.Unlimited {
			t.Errorf("got an allowance of %d after a success, want no limit", got)
		}
	})
}
