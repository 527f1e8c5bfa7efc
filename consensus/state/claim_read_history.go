package state

import "slices"

// A partition starts a new generation whenever its record numbering restarts. Its read history is an opaque value in
// which the tap records what earlier generations have read, so that it need not read that input again. This file stores
// read histories in claims, and bounds their size. Exported names call a read history a ledger.

const (
	// ReadHistoryBytesMax is the size at which one read history is truncated. A log entry encodes the history in base64, and has
	// space for this much. A file tap needs about 29 bytes for each file.
	ReadHistoryBytesMax = 704 << 10
	// maxTotalHistoryBytes limits all read histories together, so that a State fits into one message between nodes. Each
	// history may keep minHistoryBytes even when that limit is exhausted.
	maxTotalHistoryBytes = 3 << 20
	minHistoryBytes      = 64
)

// KeepsReadHistories reports whether claims store read histories. They do from feature version 1 on.
func (s *State) KeepsReadHistories() bool { return s.FeatureVersion >= 1 }

// Continue returns a Raft command that starts generation gen of the partition claimed by c. Like the command from
// Reset, it restarts the record numbering. It also stores the partition's read history, so that the tap continues after
// what it has already read. If history is empty, the claim keeps its current one.
func Continue(pipeline string, c Claim, gen uint64, history []byte) Command {
	cmd := Reset(pipeline, c, gen)
	cmd.Claims[0].ReadHistory = history[:min(len(history), ReadHistoryBytesMax)]
	return cmd
}

// withoutReadHistory returns copies of claims without their read histories, for commands that do not use them.
func withoutReadHistory(claims ...Claim) []Claim {
	claims = slices.Clone(claims)
	for i := range claims {
		claims[i].ReadHistory = nil
	}
	return claims
}

// setReadHistory stores history in a claim, truncated to the available space. It reports whether it stored anything.
func (s *State) setReadHistory(c *Claim, history []byte) bool {
	if len(history) == 0 || !s.KeepsReadHistories() {
		return false
	}
	c.ReadHistory = s.truncateHistory(c, history)
	return true
}

// truncateHistory returns as much of history as fits in place of the claim's current one.
func (s *State) truncateHistory(c *Claim, history []byte) []byte {
	free := maxTotalHistoryBytes + len(c.ReadHistory)
	for _, p := range s.Pipelines {
		free -= HistoryBytes(p.Claims)
	}
	return history[:min(len(history), ReadHistoryBytesMax, max(free, minHistoryBytes))]
}
