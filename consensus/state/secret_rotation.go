package state

import (
	"errors"
	"slices"
)

// This file tracks the rotation of the cluster secret, from which all certificates derive. A rotation has phases, so
// that nodes can always reach each other: first all nodes learn the new secret, and only then do they drop the old one.
// The log holds only the names of secrets, never the secrets themselves.

// Phase is a stage of a Rotation. The leader enters the next phase once all live nodes have confirmed the current one.
type Phase string

// The phases, in order.
const (
	PhaseSpread Phase = "spread" // nodes receive and store the new secret, and accept both
	PhaseDrop   Phase = "drop"   // nodes drop the old secret, and disconnect peers that cannot prove the new one
	PhaseDone   Phase = "done"
)

// maxRetiredSecrets is the number of old secrets that a cluster still recognizes. Each adds 25 bytes to a handshake.
const maxRetiredSecrets = 16

// Rotation is the state of the most recent rotation. The zero value means that there has been none.
type Rotation struct {
	Step    uint64   `json:"step"` // increases with every phase of every rotation
	Phase   Phase    `json:"phase"`
	From    string   `json:"from"`              // name of the old secret
	To      string   `json:"to"`                // name of the new secret
	Mark    string   `json:"mark"`              // fingerprint of the old secret, which identifies it in a handshake
	Retired []string `json:"retired,omitempty"` // fingerprints of the dropped secrets, oldest first
}

// UnderWay reports whether a rotation has started and is not done.
func (r Rotation) UnderWay() bool { return r.Phase == PhaseSpread || r.Phase == PhaseDrop }

// InUse returns the name of the oldest secret that nodes must accept, or "" before the first rotation.
func (r Rotation) InUse() string {
	if r.Phase == PhaseSpread {
		return r.From
	}
	return r.To
}

// Begin returns the first phase of a new rotation between the secrets named from and to. fingerprint identifies the old
// secret. The new rotation supersedes one that is still in PhaseSpread.
func (r Rotation) Begin(from, fingerprint, to string) Rotation {
	return Rotation{Step: r.Step + 1, Phase: PhaseSpread, From: from, To: to, Mark: fingerprint, Retired: r.Retired}
}

// Advance returns the next phase of a rotation that is in progress.
func (r Rotation) Advance() Rotation {
	r.Step++
	if r.Phase == PhaseDrop {
		r.Phase = PhaseDone
		return r
	}
	retired := append(slices.Clip(r.Retired), r.Mark)
	r.Phase, r.Retired = PhaseDrop, retired[max(0, len(retired)-maxRetiredSecrets):]
	return r
}

// Rotate returns a command that enters a phase returned by Begin or Advance. It is rejected if the rotation has changed
// in the meantime.
func Rotate(r Rotation) Command {
	return Command{Version: commandVersion, Kind: kindRotateSecret, Rotation: &r}
}

func (s *State) applyRotate(r *Rotation) error {
	switch current := s.Rotation; {
	case s.Rules < 1: // feature version 1 introduced rotation
		return errors.New("older releases cannot change the secret: upgrade all nodes first")
	case r == nil:
		return errors.New("change the secret: no phase is named")
	case r.Step == current.Step && r.To == current.To:
		return nil // duplicate of a command that was already applied
	case r.Step != current.Step+1, current.Phase == PhaseDrop && r.Phase != PhaseDone:
		return errors.New("another change of the secret is under way: try again")
	}
	s.Rotation = *r
	return nil
}
