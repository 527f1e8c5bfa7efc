package admission

import "time"

// Pause is the Rule that allows no call while the role is paused.
type Pause struct{ IsOn bool }

// Allowance is 0 during a pause.
func (p *Pause) Allowance(State) int {
	if p.IsOn {
		return 0
	}
	return Unlimited
}

// OnCallStart does nothing.
func (*Pause) OnCallStart(*Call, State, time.Time) {}
