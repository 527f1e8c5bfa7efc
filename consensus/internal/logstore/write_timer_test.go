package logstore

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWriteLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Store
		expect := func(when string, want time.Duration) {
			if got := s.WriteLatency(); got != want {
				t.Errorf("%s: got %v, want %v", when, got, want)
			}
		}
		finish := s.timer.start()
		time.Sleep(time.Second)
		expect("during a write", time.Second)
		finish()
		time.Sleep(measurementLifetime)
		expect("after it", time.Second)
		time.Sleep(time.Second)
		expect("much later", 0)
		finish = s.timer.start()
		time.Sleep(time.Hour)
		finish()
		expect("after a suspension", 0)
	})
}
