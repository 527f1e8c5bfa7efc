package receive

import (
	"testing"

	"weir/stream/datapath"
	"weir/stream/internal/admission"
	"weir/stream/internal/batching"
)

func TestLargeOutputsStopOnlyABusyRole(t *testing.T) {
	rule := &memoryRule{cfg: &InletConfig{Capacity: 50, Budget: datapath.NewBudget(0)}, pool: &batching.HandlerPool{OutputBytesPerRecord: 1 << 30}}
	rule.outletOverBudget.Store(true)
	for busy, want := range map[int]int{1: 0, 0: admission.Unlimited} {
		if got := rule.Allowance(admission.State{BusyRecords: busy}); got != want {
			t.Errorf("with %d busy records: got an allowance of %d, want %d", busy, got, want)
		}
	}
}
