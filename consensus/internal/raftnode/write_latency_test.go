package raftnode

import (
	"testing"
	"testing/synctest"
	"time"
)

// An idle cluster writes nothing, so no later write would displace a single slow one.
func TestSlowWriteReportExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m latencyMeter
		shows := func(when string, want time.Duration) {
			if got := m.stats().displayLatency(); got != want {
				t.Errorf("%s: %v, want %v", when, got, want)
			}
		}
		m.startWrite()
		time.Sleep(2 * time.Second)
		shows("during the write", 2*time.Second)
		m.finishWrite()
		shows("after it", 2*time.Second)
		time.Sleep(maxSampleAge)
		shows("much later", 0)
	})
}
