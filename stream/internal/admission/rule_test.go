package admission

import (
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/failure/breaker"
	"weir/stream"
	"weir/stream/datapath"
)

// awaitAllowance waits for a rule as a dispatcher does, so it deadlocks if the rule does not wake it. The caller must hold
// lock.mu.
func awaitAllowance(mu *Mutex, rule Rule) (records int, waited time.Duration) {
	start := time.Now()
	for rule.Allowance(State{}) == 0 {
		mu.WaitForWake()
	}
	return rule.Allowance(State{}), time.Since(start)
}

func newCall(body string) *Call {
	return &Call{Records: []stream.Record{{Attempt: 1, Out: stream.Out{Body: []byte(body)}}}}
}

func TestAllowance(t *testing.T) {
	quota := &Quota{Remaining: func() int64 { return 5 }}
	halted := State{IsHalted: true, CanReturn: true}
	for name, c := range map[string]struct {
		rule  Rule
		state State
		want  int
	}{
		"not paused":              {&Pause{}, State{}, Unlimited},
		"paused":                  {&Pause{IsOn: true}, State{}, 0},
		"quota":                   {quota, State{BusyRecords: 2}, 3},
		"quota exceeded":          {quota, State{BusyRecords: 6}, 0},
		"quota during a halt":     {quota, halted, Unlimited},
		"halt that returns":       {&Halt{requested: datapath.HaltReturning}, halted, Unlimited},
		"halt with keyed input":   {&Halt{requested: datapath.HaltReturning}, State{IsHalted: true}, 0},
		"halt that holds":         {&Halt{requested: datapath.HaltHolding}, halted, 0},
		"the strictest rule wins": {Rules{&Pause{}, quota, &RateLimit{}, &Breaker{}}, State{}, 5},
	} {
		if got := c.rule.Allowance(c.state); got != c.want {
			t.Errorf("%s: got an allowance of %d, want %d", name, got, c.want)
		}
	}
}

func TestHaltRuleAppliesOnlyWhileSlow(t *testing.T) {
	isSlow, halts := false, 0
	h := &Halt{mu: new(Mutex), requested: datapath.HaltHolding, isSlow: func() bool { return isSlow }, onHalt: func() { halts++ }}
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
		l := &RateLimit{Rate: datapath.Rate{PerSecond: 2, Lines: true}, mu: new(Mutex)}
		l.mu.Lock()
		defer l.mu.Unlock()
		for isHalted, want := range map[bool]time.Duration{true: 0, false: 2 * time.Second} {
			Rules{new(Halt), l}.OnCallStart(newCall("a\nb\nc\nd"), State{IsHalted: isHalted}, time.Now())
			if _, waited := awaitAllowance(l.mu, l); waited.Round(time.Millisecond) != want {
				t.Errorf("halted is %t: waited %v after four lines, want %v", isHalted, waited, want)
			}
		}
	})
}

func TestOpenBreakerAdmitsOneProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		br := NewBreaker(new(Mutex), BreakerConfig{
			Breaker: new(breaker.Config), Attempts: 3, Log: slog.New(slog.DiscardHandler),
			State: func() (s State) { return s }, IsUnhealthy: func() bool { return false },
		})
		br.Stop()
		for seq := uint64(1); seq < 100 && !br.circuit.IsOpen(); seq++ {
			br.CallFailed(&stream.Record{ID: stream.ID{Seq: seq}, From: "tap", Attempt: 1}, breaker.Mark(errors.New("down"), breaker.Unavailable))
		}
		br.mu.Lock()
		probe := newCall("a")
		for !probe.IsProbe { // The breaker skips some records.
			if records, _ := awaitAllowance(br.mu, br); records != 1 {
				t.Fatalf("got an allowance of %d while the breaker is open, want 1", records)
			}
			br.OnCallStart(probe, State{}, time.Now())
		}
		if got := br.Allowance(State{}); got != 0 {
			t.Errorf("got an allowance of %d during a probe, want 0", got)
		}
		br.reportSuccessAndUnlock(&probe.Records[0])
		if got := br.Allowance(State{}); got != Unlimited {
			t.Errorf("got an allowance of %d after a success, want no limit", got)
		}
	})
}
