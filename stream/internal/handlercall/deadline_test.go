package handlercall

import (
	"testing"
	"testing/synctest"
	"time"
)

// A check that runs late because the process was suspended counts no more than a punctual one, since the handler was
// suspended too.
func TestSuspendedProcessMissesNoDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := &Watchdog{deadline: time.Minute, batch: new(Batch), interval: time.Second, timer: time.NewTimer(time.Hour)}
		defer v.timer.Stop()
		for range 59 {
			time.Sleep(time.Hour)
			v.checkProgress()
			v.timer.Stop()
		}
		if v.Stop() {
			t.Error("the handler was given up after 59 looks, of 60")
		}
	})
}
