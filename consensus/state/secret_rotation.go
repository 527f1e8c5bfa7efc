package state

import (
	"errors"
	"slices"
)

// This file tracks the rotation of the cluster secret, from which all certificates derive. A rotation has phases, so
// that nodes can always reach each other: first all nodes learn the new secret, and only then do they drop the old one.
//
// The log never holds a secret itself, only two identifiers that derive from it. Nodes refer to a secret by its name,
// and recognize it in a handshake by its fingerprint.

// Phase is a stage of a Rotation. The leader enters the next phase once all live nodes have confirmed the current one.
type Phase string

// The phases, in order.
const (
	PhaseSpread Phase = "spread" // nodes receive and store the new secret, and accept both
	PhaseDrop   Phase = "drop"   // nodes drop the old secret, and disconnect peers that do not have the new one
	PhaseDone   Phase = "done"
)

// maxRetiredSecrets is the number of dropped secrets whose fingerprints a cluster keeps. They let it tell a node that has
// missed a rotation that its secret is out of date. Each adds 25 bytes to a handshake.
const maxRetiredSecrets = 16

// Rotation is the state of the most recent rotation. The zero value means that there has been none.
type Rotation struct {
	Step    uint64   `json:"step"` // sequence number of this phase, counted across all rotations
	Phase   Phase    `json:"phase"`
	From    string   `json:"from"`              // name of the old secret
	To      string   `json:"to"`                // name of the new secret
	Mark    string   `json:"mark"`              // fingerprint of the old secret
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

// Rotate returns the log command that makes r, a result of Begin or Advance, the current Rotation. The command is rejected
// if the rotation has changed in the meantime.
func Rotate(r Rotation) Command {
	return Command{Version: commandVersion, Kind: kindRotateSecret, Rotation: &r}
}

func (s *State) applyRotate(r *Rotation) error {
	switch current := s.Rotation; {
	case s.FeatureVersion < 1: // feature version 1 introduced rotation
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
