package consensus

import (
	"testing"
	"testing/synctest"
	"time"
)

// An idle cluster writes nothing, so no later write would clear a voter of one slow write.
func TestSlowWriteIsNotShownForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m meter
		shows := func(when string, want time.Duration) {
			if got := m.read().shown(); got != want {
				t.Errorf("%s: %v, want %v", when, got, want)
			}
		}
		m.begin()
		time.Sleep(2 * time.Second)
		shows("during the write", 2*time.Second)
		m.end()
		shows("after it", 2*time.Second)
		time.Sleep(meterStale)
		shows("much later", 0)
	})
}
