package pool

import (
	"errors"
	"testing"

	"weir/internal/failure/breaker"
	"weir/internal/worker/proc"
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
		p := &Pool{Config: Config{Program: &proc.Program{Attempts: 3}}, slots: []*slot{{}}}
		p.MarkResponded()
		p.SetProbed(tc.isProbe)
		ctx := breaker.WithGuard[stream.Record](t.Context(), fixedGuard{isOpen: tc.isOpen})
		next := &Task{Records: []stream.Record{{Attempt: tc.attempt}}, submission: &submission{callerCtx: ctx}}
		err := p.checkRestart(p.slots[0], next, crashStreak{tc.crashes, errors.New("exit 1"), tc.wasRead})
		if class, _ := breaker.Classify(err); WasNotSent(err) != tc.isReturned || class != tc.class {
			t.Errorf("%+v: got %v of class %v", tc, err, class)
		}
	}
}
