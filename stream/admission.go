package stream

import (
	"math"
	"sync"
	"time"
)

// Admission decides whether an inlet may start a call of its handler. Each reason to wait is an admissionRule, and a
// call starts only if all rules allow it. Records that wait stay in the queue and with their senders, as if the handlers
// were busy. Inlet.connectParts lists the rules.
//
// The rules admit the records of this node's queue. Work stealing only moves the parts of calls that some node has
// admitted already, so it does not ask them.
//
// A rule owns its state, and has no pointer to the inlet. The rules share the inlet's mutex, because asking them and
// taking the records must be one atomic step.

// An admissionRule is one reason why a call may have to wait. Its methods run with Inlet.mu held, and must not block.
type admissionRule interface {
	// allowance returns how many records the next call may take, or unlimitedRecords. The inlet does not poll a rule that
	// has returned 0, so the rule must wake it, with dispatchLock.wake or a wakeTimer.
	allowance(s intakeState) int
	// onCallStart is called with each batch that the inlet has taken. The rule may mark it in b.call for later rules.
	onCallStart(b *Batch, s intakeState, now time.Time)
}

// unlimitedRecords is the allowance of a rule that does not restrict the next call.
const unlimitedRecords = math.MaxInt

// intakeState is what an admissionRule knows about its inlet.
type intakeState struct {
	busyRecords int  // records that are in handlers
	isSink      bool // the handler takes everything that is queued, one batch at a time
	canReturn   bool // records may go back to their senders, since the input is not keyed, merged or ordered
	isHalted    bool // records that are taken get no call
}

// admissionRules combines rules, which see each batch in order.
type admissionRules []admissionRule

func (rules admissionRules) allowance(s intakeState) int {
	records := unlimitedRecords
	for _, rule := range rules {
		records = min(records, rule.allowance(s))
	}
	return records
}

func (rules admissionRules) onCallStart(b *Batch, s intakeState, now time.Time) {
	for _, rule := range rules {
		rule.onCallStart(b, s, now)
	}
}

// dispatchLock is the mutex of an inlet, known as Inlet.mu, with the condition on which its dispatcher waits.
type dispatchLock struct {
	mu           sync.Mutex
	dispatchCond sync.Cond
}

// wake makes the dispatcher look at the queue, and ask the rules again. The caller must hold mu.
func (l *dispatchLock) wake() { l.dispatchCond.Signal() }

// afterFuncLocked is like time.AfterFunc, but runs f with mu held. f must not block.
func (l *dispatchLock) afterFuncLocked(d time.Duration, f func()) *time.Timer {
	return time.AfterFunc(d, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		f()
	})
}

// A wakeTimer wakes a dispatcher at a time that may change. The zero value is ready for use. Protected by Inlet.mu.
type wakeTimer struct{ timer *time.Timer }

// wakeAt uses the timer even if at has passed, because the caller may be the dispatcher, which is not waiting yet.
func (t *wakeTimer) wakeAt(lock *dispatchLock, at time.Time) {
	if delay := time.Until(at); t.timer == nil {
		t.timer = lock.afterFuncLocked(delay, lock.wake)
	} else {
		t.timer.Reset(delay)
	}
}
