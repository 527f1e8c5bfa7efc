package worker

import (
	"errors"
	"testing"

	"weir/internal/failure/breaker"
	"weir/stream"
)

type fixedGuard struct {
	breaker.Guard[stream.Record]
	isOpen bool
}

func (g fixedGuard) HoldsBack(*stream.Record) bool { return g.isOpen }

func TestCrashingPoolReturnsItsRecords(t *testing.T) {
	for _, tc := range []struct {
		crashes, attempt                     int
		wasRead, isOpen, isProbe, isReturned bool
		class                                breaker.Class
	}{
		{crashes: 8, attempt: 1, wasRead: true},
		{crashes: 9, attempt: 1, wasRead: true, isReturned: true, class: breaker.Neutral},
		{crashes: 9, attempt: 2, wasRead: true},
		{crashes: 9, attempt: 2},
		{crashes: 1, attempt: 2, isOpen: true, isReturned: true, class: breaker.Neutral},
		{crashes: 9, attempt: 1, isOpen: true, isProbe: true},
	} {
		pool := &processPool{program: &program{attempts: 3}, slots: []*poolSlot{{}}}
		pool.hasResponded.Store(true)
		pool.beingProbed.Store(tc.isProbe)
		next := &task{records: []stream.Record{{Attempt: tc.attempt}}, callerCtx: breaker.WithGuard[stream.Record](t.Context(), fixedGuard{isOpen: tc.isOpen})}
		err := pool.checkRestart(pool.slots[0], next, crashStreak{tc.crashes, errors.New("exit 1"), tc.wasRead})
		if class, _ := breaker.Classify(err); wasNotSent(err) != tc.isReturned || class != tc.class {
			t.Errorf("%+v: got %v of class %v", tc, err, class)
		}
	}
}
