package admission

import (
	"math"
	"sync"
	"time"

	"weir/stream"
)

// A Rule is one reason why a call may have to wait. Its methods run with Inlet.mu held, and must not block.
type Rule interface {
	// Allowance returns how many records the next call may take, or Unlimited. The inlet does not poll a rule that
	// has returned 0, so the rule must wake it, with Mutex.WakeDispatcher.
	Allowance(s State) int
	// OnCallStart is called with each batch that the inlet has taken. The rule may mark the call, also for later rules.
	OnCallStart(c *Call, s State, now time.Time)
}

// Unlimited is the allowance of a rule that does not restrict the next call.
const Unlimited = math.MaxInt

// State is what a Rule knows about its inlet.
type State struct {
	BusyRecords int  // records that are in handlers
	IsSink      bool // the handler takes everything that is queued, one batch at a time
	CanReturn   bool // records may go back to their senders, since the input is not keyed, merged or ordered
	IsHalted    bool // records that are taken get no call
}

// A Call is a batch that an inlet has taken, and what the rules have decided about it.
type Call struct {
	Records    []stream.Record
	IsHalted   bool // the role has halted, so the records go back to their senders
	IsProbe    bool // the call tests whether an open breaker can close
	ProbesLine bool // the probe is a single line of the record
	IsSkipped  bool // an open breaker has passed over the record, which goes back to its sender
}

// Rules combines rules, which see each batch in order.
type Rules []Rule

// Allowance returns the lowest allowance of any rule.
func (rules Rules) Allowance(s State) int {
	records := Unlimited
	for _, rule := range rules {
		records = min(records, rule.Allowance(s))
	}
	return records
}

// OnCallStart passes a call to each rule.
func (rules Rules) OnCallStart(c *Call, s State, now time.Time) {
	for _, rule := range rules {
		rule.OnCallStart(c, s, now)
	}
}

// Mutex is the mutex of an inlet, known as Inlet.mu, with the condition on which its dispatcher waits. The zero value is ready
// for use.
type Mutex struct {
	sync.Mutex
	dispatcher sync.Cond
}

// WaitForWake releases the mutex until WakeDispatcher is called. Only the dispatcher calls it.
func (m *Mutex) WaitForWake() {
	m.dispatcher.L = m
	m.dispatcher.Wait()
}

// WakeDispatcher makes the dispatcher look at the queue, and ask the rules again. The caller must hold the mutex.
func (m *Mutex) WakeDispatcher() { m.dispatcher.Signal() }

// AfterFuncLocked is like time.AfterFunc, but runs f with the mutex held. f must not block.
func (m *Mutex) AfterFuncLocked(d time.Duration, f func()) *time.Timer {
	return time.AfterFunc(d, func() {
		m.Lock()
		defer m.Unlock()
		f()
	})
}

// A wakeTimer wakes a dispatcher at a time that may change. The zero value is ready for use. Protected by Inlet.mu.
type wakeTimer struct{ timer *time.Timer }

// wakeAt uses the timer even if at has passed, because the caller may be the dispatcher, which is not waiting yet.
func (t *wakeTimer) wakeAt(mu *Mutex, at time.Time) {
	if delay := time.Until(at); t.timer == nil {
		t.timer = mu.AfterFuncLocked(delay, mu.WakeDispatcher)
	} else {
		t.timer.Reset(delay)
	}
}
