package state

import "slices"

// A partition starts a new generation whenever its record numbering restarts. Its read history (Claim.Ledger, and
// "ledger" in other exported names) is an opaque value in which the tap records what earlier generations have read, so
// that it need not read that input again. This file stores read histories and bounds their size.

const (
	// LedgerBytesMax is the size at which one read history is truncated. In base64, that much fits into a log entry. A
	// file tap needs about 29 bytes for each file.
	LedgerBytesMax = 704 << 10
	// maxTotalHistoryBytes limits all read histories together, so that a State fits into one consensus message. Each
	// history may keep minHistoryBytes even when that limit is exhausted.
	maxTotalHistoryBytes = 3 << 20
	minHistoryBytes      = 64
)

// KeepsLedgers reports whether claims store read histories. They do from feature version 1 (State.Rules) on.
func (s *State) KeepsLedgers() bool { return s.Rules >= 1 }

// Continue returns a Raft command that restarts the record numbering of the partition claimed by c, in generation gen.
// The command also stores the partition's read history. If history is empty, the claim keeps its current one.
func Continue(pipeline string, c Claim, gen uint64, history []byte) Command {
	cmd := Reset(pipeline, c, gen)
	cmd.Claims[0].Ledger = history[:min(len(history), LedgerBytesMax)]
	return cmd
}

// withoutReadHistory returns copies of claims without their read histories, for commands that do not use them.
func withoutReadHistory(claims ...Claim) []Claim {
	claims = slices.Clone(claims)
	for i := range claims {
		claims[i].Ledger = nil
	}
	return claims
}

// setReadHistory stores history in a claim, truncated to the available space. It reports whether it stored anything.
func (s *State) setReadHistory(c *Claim, history []byte) bool {
	if len(history) == 0 || !s.KeepsLedgers() {
		return false
	}
	free := maxTotalHistoryBytes + len(c.Ledger)
	for _, p := range s.Pipelines {
		for _, c := range p.Claims {
			free -= len(c.Ledger)
		}
	}
	c.Ledger = history[:min(len(history), LedgerBytesMax, max(free, minHistoryBytes))]
	return true
}
