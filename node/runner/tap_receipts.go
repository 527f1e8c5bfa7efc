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
// That helps only if a later run reads the same records again. A job tap needs none, because the Raft log knows which
// jobs have finished.
func (rr *roleRunner) receiptsDir() string {
	s := rr.Consensus.State()
	p, _ := s.Pipeline(rr.key.Pipeline)
	if role, _ := p.Role(rr.key.Role); rr.DataDir == "" || rr.caps.ReadsOnce || role.Jobs != nil || mustResendInOrder(p.Whole(), rr.key.Role) {
		return ""
	}
	hasState := func(r topology.Role) bool { return r.Kind == topology.KindWhole }
	// After a cluster recovery, use a new directory, named by the first log index after it (Began). Earlier receipts may be
	// for input to state that the recovery lost.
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
	downstream := p.Index().Downstream(hasState, tap)
	return slices.ContainsFunc(p.Roles, func(r topology.Role) bool {
		keyed := slices.ContainsFunc(p.Keys, func(k topology.EdgeKey) bool { return k.To == r.Name })
		return downstream[r.Name] && r.Kind != topology.KindWhole && (keyed || r.Gather == topology.GatherOrder)
	})
}
