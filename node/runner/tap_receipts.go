package runner

import (
	"path/filepath"
	"slices"
	"strconv"

	"weir/topology"
)

// receiptsDir returns the directory for the tap's ack receipts, or "" if it stores none.
//
// A receipt records that a record beyond the checkpoint is already acked, so that it is not sent again after a restart.
// That helps only if a later run reads the same records again, which a tap with the capability ReadsOnce cannot. The tap
// that emits a pipeline's jobs needs no receipts, because the Raft log knows which jobs have finished.
func (rr *roleRunner) receiptsDir() string {
	s := rr.Consensus.State()
	p, _ := s.Pipeline(rr.key.Pipeline)
	// p.Whole() is the complete pipeline, including the roles that an edit has removed and that are still draining.
	if role, _ := p.Role(rr.key.Role); rr.DataDir == "" || rr.caps.ReadsOnce || role.Jobs != nil || mustResendInOrder(p.Whole(), rr.key.Role) {
		return ""
	}
	hasState := func(r topology.Role) bool { return r.Kind == topology.KindWhole } // the kind of all roles with state
	// A recovery from the loss of the quorum may lose the state of a role, and the records that built it must then be sent
	// again, in spite of their receipts. So use a new directory, named after Began, the first log index after the recovery.
	if s.Began > 0 && slices.ContainsFunc(p.Roles, hasState) {
		return filepath.Join(rr.DataDir, "receipts", strconv.FormatUint(s.Began, 10))
	}
	return filepath.Join(rr.DataDir, "receipts")
}

// mustResendInOrder reports whether a tap must resend all records after its checkpoint, including acked ones. That is
// so if a keyed or ordered role lies downstream: where the last write wins, resending only an old record would
// overwrite a newer one. The search stops at roles with state, which drop the records that they already have. The
// function is pure.
func mustResendInOrder(p topology.Pipeline, tap string) bool {
	hasState := func(name string) bool {
		r, _ := p.Role(name)
		return r.Kind == topology.KindWhole
	}
	downstream := p.Index().Downstream(hasState, tap) // the set of roles that tap reaches, without searching past one that has state
	return slices.ContainsFunc(p.Roles, func(r topology.Role) bool {
		keyed := slices.ContainsFunc(p.Keys, func(k topology.EdgeKey) bool { return k.To == r.Name })
		return downstream[r.Name] && r.Kind != topology.KindWhole && (keyed || r.Gather == topology.GatherOrder)
	})
}
