package stream

import (
	"testing"
	"testing/synctest"
)

// A record that has passed the gate is in flight before it has a number. One that waits at the gate is not.
func TestInFlightAtTheGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewSource(SourceConfig{Next: 7})
		for want := range 3 {
			s.Pause(true)
			go s.gate.pass(t.Context(), t.Context())
			synctest.Wait()
			if got := s.InFlight(); got != want {
				t.Errorf("%d records are in flight, want %d", got, want)
			}
			s.Pause(false)
			synctest.Wait()
		}
	})
}
