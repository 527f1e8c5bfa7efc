package consensus

import (
	"cmp"
	"slices"
)

// Pure: single-decree Paxos, by which nodes without a log agree on its first voters (Lamport, Paxos made simple, 2001).

// ballot is what one such node asks of another. The zero value only asks for its pledge.
type ballot struct {
	// Number is higher than all that the sender has heard of. Without Voters it asks for a promise.
	Number uint64 `json:"number,omitempty"`
	// Voters are the first voters that the sender proposes.
	Voters []Server `json:"voters,omitempty"`
	// Chosen says that enough nodes have accepted the Voters.
	Chosen bool `json:"chosen,omitempty"`
}

// pledge is what a node has agreed to. It is stored before another node can rely on it.
type pledge struct {
	// Server is the name under which the node votes if it is a first voter.
	Server Server `json:"server"`
	// Disk says that the node has a store.
	Disk bool `json:"disk,omitempty"`
	// Promised is the lowest Number that the node still accepts.
	Promised uint64 `json:"promised,omitempty"`
	// Accepted is the last ballot with Voters that the node has granted.
	Accepted ballot `json:"accepted,omitzero"`
}

// grant returns the pledge after a ballot, and whether the ballot is granted. No number is promised twice, so two nodes may try the same.
func (p pledge) grant(b ballot) (pledge, bool) {
	switch {
	case p.Accepted.Chosen:
		return p, false
	case len(b.Voters) == 0 && b.Number > p.Promised:
		p.Promised = b.Number
	case len(b.Voters) > 0 && (b.Chosen || b.Number >= p.Promised):
		p.Promised = max(p.Promised, b.Number)
		p.Accepted = b
	default:
		return p, false
	}
	return p, true
}

// nextNumber returns a number that none of the nodes has promised.
func nextNumber(pledges []pledge) uint64 {
	var highest uint64
	for _, p := range pledges {
		highest = max(highest, p.Promised)
	}
	return highest + 1
}

// votersAfter returns the first voters to propose after these promises. Those of the latest accepted ballot may be chosen already, so they
// stay. Otherwise they are an odd number of the nodes, at most voters, and those with a store come first.
func votersAfter(promises []pledge, voters int) []Server {
	latest := slices.MaxFunc(promises, func(a, b pledge) int { return cmp.Compare(a.Accepted.Number, b.Accepted.Number) })
	if len(latest.Accepted.Voters) > 0 {
		return latest.Accepted.Voters
	}
	ranked := slices.SortedFunc(slices.Values(promises), func(a, b pledge) int {
		return cmp.Or(toInt(b.Disk)-toInt(a.Disk), cmp.Compare(a.Server, b.Server))
	})
	size := min(len(ranked), voters, VotersMax)
	size -= 1 - size%2
	var first []Server
	for _, p := range ranked[:size] {
		first = append(first, p.Server)
	}
	return first
}
