package consensus

import (
	"cmp"
	"slices"

	"weir/consensus/state"
)

// Nodes that have no log yet agree on the initial Raft voters by single-decree Paxos (Lamport, "Paxos Made Simple",
// 2001). This file has the rules of that protocol, without any I/O. The method Consensus.Form sends the messages.

// paxosBallot is any message from a proposer. Without Voters it is a prepare request, with Voters an accept request, and
// with Chosen the announcement of the decision. The zero value only queries the acceptor's state.
type paxosBallot struct {
	// Number is the ballot number, which is higher than any that the proposer has seen.
	Number uint64 `json:"number,omitempty"`
	// Voters are the proposed initial voters.
	Voters []state.Server `json:"voters,omitempty"`
	// Chosen reports that a quorum has accepted Voters.
	Chosen bool `json:"chosen,omitempty"`
}

// paxosPromise is an acceptor's state: what it has promised and accepted. It is persisted before another node can rely
// on it. Stored data and messages between nodes call it a pledge.
type paxosPromise struct {
	// Server identifies this node in raft, should it be chosen as an initial voter.
	Server state.Server `json:"server"`
	// Disk reports that the node stores its raft state on disk, so that the state survives a restart.
	Disk bool `json:"disk,omitempty"`
	// Promised is the lowest ballot number that the node still accepts.
	Promised uint64 `json:"promised,omitempty"`
	// Accepted is the last ballot with Voters that the node has accepted.
	Accepted paxosBallot `json:"accepted,omitzero"`
}

// applyBallot returns the acceptor's state after a message, and whether the acceptor grants it. Two proposers may safely
// pick the same ballot number: an acceptor grants only one prepare request for each number, so at most one of them gets a
// quorum.
func (p paxosPromise) applyBallot(b paxosBallot) (paxosPromise, bool) {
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

// nextBallotNumber returns a ballot number higher than any that the acceptors have promised.
func nextBallotNumber(promises []paxosPromise) uint64 {
	var highest uint64
	for _, p := range promises {
		highest = max(highest, p.Promised)
	}
	return highest + 1
}

// votersToPropose returns the value for the accept phase, given the promises of the prepare phase. If any acceptor has
// accepted voters, those of the highest ballot may already be chosen, and must be proposed again. Otherwise the
// function picks an odd number of nodes, and prefers those with a disk. It picks at most configuredVoters, and never more
// than VotersMax, which is the limit for any cluster.
func votersToPropose(promises []paxosPromise, configuredVoters int) []state.Server {
	latest := slices.MaxFunc(promises, func(a, b paxosPromise) int { return cmp.Compare(a.Accepted.Number, b.Accepted.Number) })
	if len(latest.Accepted.Voters) > 0 {
		return latest.Accepted.Voters
	}
	ranked := slices.SortedFunc(slices.Values(promises), func(a, b paxosPromise) int {
		return cmp.Or(boolToInt(b.Disk)-boolToInt(a.Disk), cmp.Compare(a.Server, b.Server))
	})
	size := min(len(ranked), configuredVoters, VotersMax)
	size -= 1 - size%2
	var initial []state.Server
	for _, p := range ranked[:size] {
		initial = append(initial, p.Server)
	}
	return initial
}
