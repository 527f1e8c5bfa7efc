package frame

import "weir/internal/record/takeover"

// CallSlots implements takeover.SlotReporter. Only a synchronous function has a known number of concurrent calls.
func (p *Protocol) CallSlots() takeover.Slots {
	if p.IsSequential() || p.threads() > 1 {
		return takeover.Slots{Calls: p.cfg.Procs * p.threads()}
	}
	return takeover.Slots{IsAsync: p.isAsyncFunction.Load()}
}
