package runner

import (
	"path/filepath"
	"slices"
	"strconv"

	"weir/topology"
)

// receiptsDir returns the directory in which the tap's sources note the records that are acked; "": they note none. That is of use only
// where a later run reads the same records again. The log itself knows which jobs have ended.
func (rr *roleRun) receiptsDir() string {
	s := rr.Consensus.State()
	p, _ := s.Pipeline(rr.key.Pipeline)
	if role, _ := p.Role(rr.key.Role); rr.DataDir == "" || rr.can.ReadsOnce || role.Jobs != nil || resendsInOrder(p.Whole(), rr.key.Role) {
		return ""
	}
	hasState := func(r topology.Role) bool { return r.Kind == topology.KindWhole }
	if s.Began > 0 && slices.ContainsFunc(p.Roles, hasState) { // Earlier receipts may be for a state that a recovery has lost.
		return filepath.Join(rr.DataDir, "receipts", strconv.FormatUint(s.Began, 10))
	}
	return filepath.Join(rr.DataDir, "receipts")
}

// resendsInOrder reports whether a tap must send all records after its checkpoint again, also those that are acked. Where a key or an
// order says that the last write wins, an old record alone would overwrite a newer one. A role with state drops what it has. It is pure.
func resendsInOrder(p topology.Pipeline, tap string) bool {
	hasState := func(name string) bool {
		r, _ := p.Role(name)
		return r.Kind == topology.KindWhole
	}
	below := p.Index().Downstream(hasState, tap)
	return slices.ContainsFunc(p.Roles, func(r topology.Role) bool {
		keyed := slices.ContainsFunc(p.Keys, func(k topology.EdgeKey) bool { return k.To == r.Name })
		return below[r.Name] && r.Kind != topology.KindWhole && (keyed || r.Gather == topology.GatherOrder)
	})
}
