package proc

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A tick that fires late, because weir itself was suspended, counts as one tick like any other. The program was
// suspended too.
func TestDeadlineIsCountedInTicks(t *testing.T) {
	d := NewDeadline(new(sync.Mutex), nil)
	d.Reset(time.Hour)
	for tick := 1; tick <= TicksPerDeadline+1; tick++ {
		if got, want := d.tick(), tick == TicksPerDeadline; got != want {
			t.Errorf("tick %d: expired is %t, want %t", tick, got, want)
		}
	}
}

func TestDeadlineExpiresAfterLastReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		startedAt, expired := time.Now(), make(chan struct{})
		d := NewDeadline(&mu, func() { close(expired) })
		for range 3 {
			time.Sleep(7 * time.Second) // virtual time
			mu.Lock()
			d.Reset(8 * time.Second)
			mu.Unlock()
		}
		if <-expired; time.Since(startedAt) != 29*time.Second {
			t.Errorf("expired after %v, want 29s", time.Since(startedAt))
		}
	})
}
