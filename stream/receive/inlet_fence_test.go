package receive

import (
	"errors"
	"testing"
	"testing/synctest"

	"weir/stream/datapath"
)

// A delayed HELLO frame is rejected even after the newer generation has closed. The simulator found this case with 95%
// packet loss in one direction.
func TestLateGeneration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestRig(t)
		tap := r.outlet("tap", datapath.NewBudget(0), "", "sink")
		sink, _ := r.sink("sink", newMemorySink())
		r.gen.Store(7)
		newer := r.link(tap, "tap", "sink", sink, "n1")
		synctest.Wait()
		newer.sever()
		<-newer.drained
		synctest.Wait()
		r.gen.Store(6)
		late := r.link(tap, "tap", "sink", sink, "n1")
		synctest.Wait()
		r.stop()
		var refused *datapath.Refused
		if err := <-late.drained; !errors.As(err, &refused) {
			t.Errorf("an older generation: %v, want a refusal", err)
		}
	})
}
