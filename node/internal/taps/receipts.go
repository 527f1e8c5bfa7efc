package taps

import (
	"path/filepath"
	"slices"
	"strconv"

	"weir/topology"
)

// receiptsDir returns the directory for the tap's ack receipts, or "" if it stores none.
//
// A receipt records that a record beyond the checkpoint is already acked, so that it is not sent again after a restart.
// A tap that cannot read a record twice (ReadsOnce) has no use for receipts. Neither has the tap that emits a pipeline's
// jobs, because the Raft log knows which jobs have finished.
func (t *Reader) receiptsDir() string {
	s := t.Consensus.State()
	p, _ := s.Pipeline(t.Key.Pipeline)
	if r, _ := p.Role(t.Key.Role); t.DataDir == "" || t.caps.ReadsOnce || r.Jobs != nil || mustResendInOrder(p.WithDraining(), t.Key.Role) {
		return ""
	}
	// In the graph, every role with state has the kind KindWhole, even if it is not a whole-input role.
	hasState := func(r topology.Role) bool { return r.Kind == topology.KindWhole }
	// A recovery from the loss of the quorum may lose the state of a role, and the records that built it must then be sent
	// again, in spite of their receipts. Each recovery therefore gets a new, empty directory. It is named after s.Began, the
	// first log index after the latest recovery, which is 0 if there has been none.
	if s.Began > 0 && slices.ContainsFunc(p.Roles, hasState) {
		return filepath.Join(t.DataDir, "receipts", strconv.FormatUint(s.Began, 10))
	}
	return filepath.Join(t.DataDir, "receipts")
}

// mustResendInOrder reports whether a tap must resend all records after its checkpoint, including acked ones. That is so if
// a downstream role depends on their order, because it has a keyed edge or takes its input in the order of the tap. If such
// a role keeps the last value that it gets, resending only an old record would overwrite a newer one. The search stops at
// roles with state, which drop the records that they already have. The function is pure.
func mustResendInOrder(p topology.Pipeline, tap string) bool {
	hasState := func(name string) bool {
		r, _ := p.Role(name)
		return r.Kind == topology.KindWhole
	}
	downstream := p.Index().Downstream(hasState, tap) // the set of roles that tap reaches, without searching past one that has state
	return slices.ContainsFunc(p.Roles, func(r topology.Role) bool {
		keyed := slices.ContainsFunc(p.Keys, func(k topology.EdgeKey) bool { return k.To == r.Name })
		return downstream[r.Name] && r.Kind != topology.KindWhole && (keyed || r.Assembly == topology.AssemblyOrder)
	})
}
