package worker

import (
	"errors"
	"testing"
	"time"
)

// silentProtocol simulates a process that has not responded when its timer expires.
type silentProtocol struct{ processProtocol }

func (silentProtocol) onTimeout() error { return errors.New("no answer") }

// A tick that fires late, because weir itself was suspended, counts as one tick like any other. The program was
// suspended too.
func TestDeadlineIsCountedInTicks(t *testing.T) {
	killed := false
	p := &pooledProcess{pool: &processPool{program: &program{}}, protocol: silentProtocol{}, cmd: new(process), kill: func(error) { killed = true }, timer: time.NewTimer(noTimeout)}
	p.resetTimerLocked(time.Minute)
	for tick := range ticksPerDeadline {
		if killed {
			t.Fatalf("killed at look %d of %d", tick, ticksPerDeadline)
		}
		p.onTimer()
	}
	if !killed {
		t.Error("it lives on")
	}
}
