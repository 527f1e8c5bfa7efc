package gossip

import (
	"fmt"

	"weir/internal/base/wait"
	"weir/topology"
)

// A cluster may mix two consecutive releases. The handshake of a connection does not name a node's release, but the
// member list that two nodes exchange when they meet does. A node that is too old is cut off in three steps:
//
//  1. It does not become a member, so the leader does not admit it, and no other node hears of it from this one.
//  2. It gets no response to its pings, so it counts this node as dead.
//  3. OldReleaseFound has the caller close its connections, and CheckRelease fails its later handshakes.
//
// To both sides, that is a network partition, which ends when the old node restarts with a newer release.

// oldestMajor and oldestMinor are the oldest release that this one works with: its predecessor.
const oldestMajor, oldestMinor = 0, 13

// isTooOld reports whether a member's version names a release before the oldest supported one.
func isTooOld(version string) bool {
	var major, minor int
	_, err := fmt.Sscanf(version, "%d.%d", &major, &minor)
	return err == nil && (major < oldestMajor || major == oldestMajor && minor < oldestMinor)
}

// rejectOldReleaseLocked records that the incarnation with the given memberlist name is too old, and returns the reason.
func (g *Gossip) rejectOldReleaseLocked(name string) error {
	if len(g.tooOld) >= maxMembers {
		clear(g.tooOld) // Those that still run are found again.
	}
	g.tooOld[name] = true
	wait.Notify(g.oldReleaseFound)
	return oldReleaseError(nodeIDFromName(name))
}

func oldReleaseError(id topology.NodeID) error {
	return fmt.Errorf("node %s runs a release before %d.%d.0: upgrade all nodes to %[2]d.%[3]d.0 first, or stop all nodes before you upgrade",
		id, oldestMajor, oldestMinor)
}

// hasOldRelease reports whether the incarnation with the given memberlist name is known to be too old.
func (g *Gossip) hasOldRelease(name string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.tooOld[name]
}

// CheckRelease returns an error, which says how to upgrade, if an incarnation of a node has announced a release that is
// too old.
func (g *Gossip) CheckRelease(id topology.NodeID, boot uint64) error {
	if g.hasOldRelease(memberlistName(id, boot)) {
		return oldReleaseError(id)
	}
	return nil
}

// OldReleaseFound returns a channel that receives a value after a node has announced a release that is too old.
func (g *Gossip) OldReleaseFound() <-chan struct{} { return g.oldReleaseFound }
