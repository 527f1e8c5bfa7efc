package stream

import "time"

// pauseRule is the admissionRule that allows no call while the role is paused.
type pauseRule struct{ isOn bool }

func (p *pauseRule) allowance(intakeState) int {
	if p.isOn {
		return 0
	}
	return unlimitedRecords
}

func (*pauseRule) onCallStart(*Batch, intakeState, time.Time) {}

// Pause stops the handler loops from taking records, or lets them resume. Paused loops finish their current batches,
// and the links then fill up until the senders block.
func (in *Inlet) Pause(on bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.pause.isOn = on
	in.dispatchCond.Signal() // Run wakes the handler loops
}
