package letters

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"

	"weir/consensus/state"
	"weir/node/internal/peers"
	"weir/topology"
)

// A node that is not in the roster cannot be queried, but its dead letters are still on its disk. A listing of dead
// letters must then warn that it may be incomplete. Each node therefore tracks the owners (nodes that store dead
// letters) that it has seen, and owners announce the roles for which they have any.
//
// A node that leaves gracefully first tries a handover: it moves its dead letters, in batches, to a node that stays.
//
// The warning names the absent owners. A node is one if it left without handing over all its dead letters. A node that
// died is one even if it had announced none, because it may have stored one at the last moment. Either stays absent until
// it returns or is evicted. An ephemeral node seldom stores any, so it counts as absent only if it has announced some.

// ownerAnnouncement lists the roles for which a node stores dead letters, as sorted "pipeline/role" strings.
type ownerAnnouncement struct {
	Node  topology.NodeID `json:"node"`
	Roles []string        `json:"roles"`

	// Emptied is nonzero if the node is leaving, and has handed over all its dead letters. It is the node's boot number.
	Emptied uint64 `json:"emptied,omitempty"`
}

// ownerTracker is what a node knows about the nodes that have a disk. Its methods may be called concurrently.
type ownerTracker struct {
	mu sync.Mutex // protects the fields below
	// ownerBoots has the boot number of each node that may store dead letters without having announced them. Those are
	// the nodes that were seen in the roster, are not ephemeral, and have not left gracefully.
	ownerBoots     map[topology.NodeID]uint64
	announcedRoles map[topology.NodeID][]string // the roles for which each node has dead letters

	lastHandover     map[topology.NodeID]handoverSeq // the last batch that each node handed over to this one
	handedOverInBoot map[topology.NodeID]uint64      // for each node, the boot number in which it handed over all its dead letters
}

// observeRoster adds the possible owners in the roster, and discards what is known about nodes that left or were
// evicted.
func (t *ownerTracker) observeRoster(s *state.State) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, n := range s.Roster {
		// Skip ephemeral nodes. Also skip the temporary node of a CLI command, which has the tag TagCaller, because its
		// pipeline ends with it.
		if n.Disk && isPersistent(n) && !slices.Contains(n.Tags, topology.TagCaller) {
			t.ownerBoots[n.ID] = n.Boot
		}
	}
	// GaveUp means that the node was declared lost.
	maps.DeleteFunc(t.ownerBoots, func(id topology.NodeID, boot uint64) bool { return s.HasLeft(id, boot) || s.GaveUp(id) })
	maps.DeleteFunc(t.announcedRoles, func(id topology.NodeID, roles []string) bool { return len(roles) == 0 || s.GaveUp(id) })
	maps.DeleteFunc(t.lastHandover, func(id topology.NodeID, _ handoverSeq) bool { return s.GaveUp(id) })
	maps.DeleteFunc(t.handedOverInBoot, func(id topology.NodeID, _ uint64) bool { return s.GaveUp(id) })
}

func (t *ownerTracker) recordHandover(id topology.NodeID, seq handoverSeq) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.lastHandover[id].before(seq) {
		t.lastHandover[id] = seq
	}
}

// predatesHandover reports whether another node's inventory, its list of the dead letters that it stores, is outdated.
// That is so if the node has since handed dead letters over to this one. Stamp is the sequence number of its last
// handover when it made the list. An inventory without a Stamp never counts as outdated.
func (t *ownerTracker) predatesHandover(theirs inventory) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return theirs.Stamp != handoverSeq{} && theirs.Stamp.before(t.lastHandover[theirs.Node])
}

func (t *ownerTracker) handleAnnouncement(_ context.Context, a ownerAnnouncement) (struct{}, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.announcedRoles[a.Node] = a.Roles
	if a.Emptied != 0 {
		t.handedOverInBoot[a.Node] = a.Emptied
	}
	return struct{}{}, nil
}

// Keeps reports whether a node has announced that it stores dead letters.
func (ls *Letters) Keeps(id topology.NodeID) bool {
	ls.owners.mu.Lock()
	defer ls.owners.mu.Unlock()
	return len(ls.owners.announcedRoles[id]) > 0
}

// HandedOver reports whether a node has left in the given boot, after handing over all its dead letters.
func (ls *Letters) HandedOver(id topology.NodeID, boot uint64) bool {
	ls.owners.mu.Lock()
	defer ls.owners.mu.Unlock()
	return boot != 0 && ls.owners.handedOverInBoot[id] >= boot
}

// Absent returns the nodes outside the roster that may store dead letters for name, which is PIPELINE, PIPELINE/ROLE,
// or "" for all.
func (ls *Letters) Absent(name string) []topology.NodeID {
	s, t := ls.State(), &ls.owners
	t.observeRoster(s)
	matches := func(role string) bool { return name == "" || strings.HasPrefix(role+"/", name+"/") }
	t.mu.Lock()
	defer t.mu.Unlock()
	// Start with the possible owners, except those that handed over all their dead letters in their latest boot.
	ids := slices.DeleteFunc(slices.Collect(maps.Keys(t.ownerBoots)), func(id topology.NodeID) bool { return t.handedOverInBoot[id] >= max(t.ownerBoots[id], 1) })
	for id, roles := range t.announcedRoles {
		if slices.ContainsFunc(roles, matches) && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return slices.DeleteFunc(ids, func(id topology.NodeID) bool {
		_, inRoster := s.Node(id)
		return inRoster
	})
}

// announce tells all nodes for which roles this node stores dead letters, if that or the roster has changed. It is
// enough that one node receives it, because a listing asks every node who is absent. The temporary node of a CLI command
// announces nothing. The caller must hold ls.uncompared.lock.
func (ls *Letters) announce(ctx context.Context, rosterChanged bool) {
	self, _ := ls.State().Node(ls.Self)
	if ls.OwnPipeline != "" || slices.Contains(self.Tags, topology.TagCaller) { // An evicted node has no tags in the roster.
		return
	}
	roles := slices.Sorted(maps.Keys(ls.Store.Counts()))
	a := ownerAnnouncement{Node: ls.Self, Roles: roles}
	if ls.uncompared.handedOverAll {
		ls.uncompared.handedOverAll = false
		a.Emptied = ls.Boot
	} else if slices.Equal(roles, ls.uncompared.announcedRoles) && (!rosterChanged || len(roles) == 0) {
		return
	}
	ls.uncompared.announcedRoles = roles
	// Send the announcement to all nodes in the roster. The timeout is short, because a listing may be waiting.
	peers.AskAll[struct{}](ctx, ls.Peers, ls.Peers.Roster(), "dead/announce", a, briefCompareTimeout)
}
