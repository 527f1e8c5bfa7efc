package receive

import (
	"sync/atomic"
	"time"

	"weir/stream/internal/admission"
	"weir/stream/internal/batching"
	"weir/stream/internal/memory"
)

// memoryRule is the admission.Rule that stops a role whose outputs are much larger than its inputs, while more outputs would
// only add to an exceeded budget. It cannot deadlock, because the role takes the next batch once all its handlers are idle.
type memoryRule struct {
	cfg         *InletConfig
	mu          *admission.Mutex
	pool        *batching.HandlerPool
	heldBuffers *memory.HeldSet

	outletOverBudget atomic.Bool // the outlet was over budget when the last ACK was sent
}

func (m *memoryRule) Allowance(s admission.State) int {
	if s.BusyRecords == 0 || !m.outletOverBudget.Load() {
		return admission.Unlimited
	}
	// Outputs are large if those of Capacity records would take more than half of the budget.
	if m.pool.OutputBytesPerRecord > m.cfg.Budget.Max()/int64(2*m.cfg.Capacity) {
		return 0
	}
	return admission.Unlimited
}

func (*memoryRule) OnCallStart(*admission.Call, admission.State, time.Time) {}

// refreshOverBudget reports whether the records that wait for other records exceed the memory budget, at this inlet, at
// the role's outlet, or further downstream. It also stores the outlet's state for allowance, and wakes the
// dispatcher when the outlet is within budget again.
func (m *memoryRule) refreshOverBudget() bool {
	outletOver := m.cfg.Outlet.IsOverBudget()
	if m.outletOverBudget.Swap(outletOver) && !outletOver {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.mu.WakeDispatcher()
	}
	// heldBuffers has the received records that wait at this inlet. Their threshold is the budget, but at least two of a
	// sink's largest writes, because a sink normally has that much queued. The same threshold is used for every kind of
	// role.
	return outletOver || m.heldBuffers.ReceivedBytes.Load() > max(m.cfg.Budget.Max(), 2*batching.MaxSinkWriteBytes)
}
