package send

import (
	"testing"
	"testing/synctest"
)

// A record that has passed the pause gate counts as in flight even before it has a sequence number. A record that waits
// at the gate does not.
func TestInFlightAtTheGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewSource(SourceConfig{Next: 7})
		for want := range 3 {
			s.Pause(true)
			go s.gate.WaitOpen(t.Context(), t.Context())
			synctest.Wait()
			if got := s.InFlight(); got != want {
				t.Errorf("%d records are in flight, want %d", got, want)
			}
			s.Pause(false)
			synctest.Wait()
		}
	})
}
