package state

import "slices"

// What the earlier generations of a partition have read, and how a pipeline goes on after a failure.

const (
	// LedgerBytesMax is the most that is kept of one ledger. In base64 it fits into an entry. A tap of files needs about 29 bytes for each.
	LedgerBytesMax = 704 << 10
	// ledgersMax limits all ledgers, in bytes, so that a State fits into a frame. Each one may have ledgerMin bytes beyond that.
	ledgersMax = 3 << 20
	ledgerMin  = 64
)

// KeepsLedgers reports whether claims have ledgers: only when all nodes know them.
func (s *State) KeepsLedgers() bool { return s.Rules >= 1 }

// Continue is Reset with the ledger for the new generation. An empty one leaves the present ledger.
func Continue(pipeline string, c Claim, gen uint64, ledger []byte) Command {
	cmd := Reset(pipeline, c, gen)
	cmd.Claims[0].Ledger = ledger[:min(len(ledger), LedgerBytesMax)]
	return cmd
}

// withoutLedgers returns claims for a command that does not use their ledgers.
func withoutLedgers(cs ...Claim) []Claim {
	cs = slices.Clone(cs)
	for i := range cs {
		cs[i].Ledger = nil
	}
	return cs
}

// setLedger gives a claim as much of a ledger as there is room for, and reports whether it did.
func (s *State) setLedger(c *Claim, ledger []byte) bool {
	if len(ledger) == 0 || !s.KeepsLedgers() {
		return false
	}
	room := ledgersMax + len(c.Ledger)
	for _, p := range s.Pipelines {
		for _, c := range p.Claims {
			room -= len(c.Ledger)
		}
	}
	c.Ledger = ledger[:min(len(ledger), LedgerBytesMax, max(room, ledgerMin))]
	return true
}

// GoesOn reports whether the next version of a pipeline keeps what its taps have read and its sinks have written. A failed one starts
// over if a whole role may have lost its input, since the taps would not bring that again.
func (s *State) GoesOn(p Pipeline) bool {
	if p.Failed == nil {
		return true
	}
	if slices.ContainsFunc(p.Shards, func(sh Shard) bool { return sh.Lost }) {
		return false
	}
	unfinished := Pipeline{Pipeline: p.Pipeline, Claims: p.Claims}.Unfinished()
	return s.Rules >= 1 && !slices.ContainsFunc(p.Claims, func(c Claim) bool {
		holder, _ := s.Node(c.Holder)
		return slices.Contains(unfinished, c.Role) && !holder.Disk
	})
}
