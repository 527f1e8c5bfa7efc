package state

import (
	"errors"
	"slices"
)

// The change of the cluster's secret. The log has only the names of secrets.

// Phase says how far a Rotation is. The leader enters the next phase when all living nodes have confirmed the present one.
type Phase string

// The phases, in their order.
const (
	PhaseSpread Phase = "spread" // the nodes get the new secret, store it, and accept both
	PhaseDrop   Phase = "drop"   // they drop the old secret, and close the connections of peers that cannot prove the new one
	PhaseDone   Phase = "done"
)

// retiredKept is how many old secrets a cluster recognises. Each adds 25 bytes to a handshake.
const retiredKept = 16

// Rotation is the last change of the secret. The zero value says that there was none.
type Rotation struct {
	Step    uint64   `json:"step"` // counts the phases of all rotations
	Phase   Phase    `json:"phase"`
	From    string   `json:"from"`              // the name of the old secret
	To      string   `json:"to"`                // the name of the new one
	Mark    string   `json:"mark"`              // of the old secret: see mux.RetiredMark
	Retired []string `json:"retired,omitempty"` // the marks of the dropped secrets, the oldest first
}

// UnderWay reports whether a rotation has begun and is not done.
func (r Rotation) UnderWay() bool { return r.Phase == PhaseSpread || r.Phase == PhaseDrop }

// InUse returns the name of the oldest secret that nodes are to accept; "" before the first rotation.
func (r Rotation) InUse() string {
	if r.Phase == PhaseSpread {
		return r.From
	}
	return r.To
}

// Begin returns the first phase of another rotation. It takes the place of one that still spreads its secret.
func (r Rotation) Begin(from, mark, to string) Rotation {
	return Rotation{Step: r.Step + 1, Phase: PhaseSpread, From: from, To: to, Mark: mark, Retired: r.Retired}
}

// Advance returns the next phase of a rotation that is under way.
func (r Rotation) Advance() Rotation {
	r.Step++
	if r.Phase == PhaseDrop {
		r.Phase = PhaseDone
		return r
	}
	retired := append(slices.Clip(r.Retired), r.Mark)
	r.Phase, r.Retired = PhaseDrop, retired[max(0, len(retired)-retiredKept):]
	return r
}

// Rotate enters a phase that Begin or Advance has returned. It is refused if the rotation has changed since.
func Rotate(r Rotation) Command {
	return Command{Version: commandVersion, Kind: kindRotate, Rotation: &r}
}

func (s *State) rotate(r *Rotation) error {
	switch now := s.Rotation; {
	case s.Rules < 1:
		return errors.New("older releases cannot change the secret: upgrade all nodes first")
	case r == nil:
		return errors.New("change the secret: no phase is named")
	case r.Step == now.Step && r.To == now.To:
		return nil // the command comes again
	case r.Step != now.Step+1, now.Phase == PhaseDrop && r.Phase != PhaseDone:
		return errors.New("another change of the secret is under way: try again")
	}
	s.Rotation = *r
	return nil
}
