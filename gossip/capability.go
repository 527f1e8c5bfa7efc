package gossip

// A Capability is something that nodes of an earlier release cannot do, such as decoding a new kind of record. During a
// rolling upgrade, a node uses it only while [Gossip.AllHave] holds.
//
// A release has all capabilities of the one before it, so they are numbered in order, and a node announces only its
// newest. That number is gossiped in five bits, so it is at most 31.
type Capability uint8

// The capabilities. Add a new one above endOfCapabilities, and never renumber one.
const (
	// HistoryPatches means that the node can apply the feature version of that name. It is the newest capability of
	// release 0.13.0.
	HistoryPatches Capability = iota + 6
	// TypedValues means that the node can read records with typed values, and marks those of its taps.
	TypedValues

	endOfCapabilities
)

// NewestCapability is the capability that nodes of this release announce.
const NewestCapability = endOfCapabilities - 1

// AllHave reports whether every member has a capability. Members that have failed count too, since they may come back
// unchanged. It does not allocate.
func (g *Gossip) AllHave(c Capability) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, m := range g.members {
		if m.State != StateLeft && m.NewestCapability < c {
			return false
		}
	}
	return true
}
