package letters

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"

	"weir/consensus"
	"weir/node/peers"
	"weir/topology"
)

// A node that is out of the roster cannot be asked, but its letters are still on its disk. So each node remembers the keepers that it has
// seen, and keepers announce the roles of which they have letters. A keeper is absent if it has left with letters, or if it has died,
// since it may have stored one in its last moment. That lasts until it returns or is evicted. An ephemeral node is absent
// only by its announcement, since it seldom keeps any.

// announcement says of which roles a node keeps letters, as sorted "pipeline/role".
type announcement struct {
	Node  topology.NodeID `json:"node"`
	Roles []string        `json:"roles"`

	Emptied uint64 `json:"emptied,omitempty"` // In this boot the node has handed over all letters, and leaves.
}

// keepers is what a node remembers of the nodes with a disk. Its methods may be called concurrently.
type keepers struct {
	mu    sync.Mutex
	boots map[topology.NodeID]uint64   // of those that were in the roster, and have not left it on their own
	roles map[topology.NodeID][]string // as they were announced

	givers  map[topology.NodeID]stamp  // of the last group that this node has inherited from each
	emptied map[topology.NodeID]uint64 // as they were announced
}

// observe follows the roster.
func (k *keepers) observe(s *consensus.State) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, n := range s.Roster {
		if n.Disk && lasting(n) && !slices.Contains(n.Tags, topology.TagCaller) { // The pipeline of a caller ends with it.
			k.boots[n.ID] = n.Boot
		}
	}
	maps.DeleteFunc(k.boots, func(id topology.NodeID, boot uint64) bool { return s.HasLeft(id, boot) || s.GaveUp(id) })
	maps.DeleteFunc(k.roles, func(id topology.NodeID, roles []string) bool { return len(roles) == 0 || s.GaveUp(id) })
	maps.DeleteFunc(k.givers, func(id topology.NodeID, _ stamp) bool { return s.GaveUp(id) })
	maps.DeleteFunc(k.emptied, func(id topology.NodeID, _ uint64) bool { return s.GaveUp(id) })
}

func (k *keepers) noteGiver(id topology.NodeID, at stamp) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.givers[id].before(at) {
		k.givers[id] = at
	}
}

// stale reports whether a node has handed letters to this one since it had these holdings. An older release has no stamps.
func (k *keepers) stale(theirs holdings) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return theirs.Stamp != stamp{} && theirs.Stamp.before(k.givers[theirs.Node])
}

func (k *keepers) answerAnnouncement(_ context.Context, a announcement) (struct{}, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.roles[a.Node] = a.Roles
	if a.Emptied != 0 {
		k.emptied[a.Node] = a.Emptied
	}
	return struct{}{}, nil
}

// Keeps reports whether a node has announced that it keeps letters.
func (ls *Letters) Keeps(id topology.NodeID) bool {
	ls.keepers.mu.Lock()
	defer ls.keepers.mu.Unlock()
	return len(ls.keepers.roles[id]) > 0
}

// HandedOver reports whether a node has left in that boot, and has handed over all its letters.
func (ls *Letters) HandedOver(id topology.NodeID, boot uint64) bool {
	ls.keepers.mu.Lock()
	defer ls.keepers.mu.Unlock()
	return boot != 0 && ls.keepers.emptied[id] >= boot
}

// Absent returns the nodes outside the roster that may keep letters of a PIPELINE or PIPELINE/ROLE; "" means of any.
func (ls *Letters) Absent(name string) []topology.NodeID {
	s, k := ls.State(), &ls.keepers
	k.observe(s)
	meant := func(role string) bool { return name == "" || strings.HasPrefix(role+"/", name+"/") }
	k.mu.Lock()
	defer k.mu.Unlock()
	ids := slices.DeleteFunc(slices.Collect(maps.Keys(k.boots)), func(id topology.NodeID) bool { return k.emptied[id] >= max(k.boots[id], 1) })
	for id, roles := range k.roles {
		if slices.ContainsFunc(roles, meant) && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return slices.DeleteFunc(ids, func(id topology.NodeID) bool {
		_, admitted := s.Node(id)
		return admitted
	})
}

// announce tells all nodes of which roles this one keeps letters, if that or the roster has changed. It is enough that one hears it,
// since a list asks each node who is absent. The caller has the turn of the backlog.
func (ls *Letters) announce(ctx context.Context, rosterChanged bool) {
	self, _ := ls.State().Node(ls.Self)
	if slices.Contains(self.Tags, topology.TagCaller) {
		return
	}
	roles := slices.Sorted(maps.Keys(ls.Store.Counts()))
	a := announcement{Node: ls.Self, Roles: roles}
	if ls.backlog.emptied {
		ls.backlog.emptied = false
		a.Emptied = ls.Boot
	} else if slices.Equal(roles, ls.backlog.announced) && (!rosterChanged || len(roles) == 0) {
		return
	}
	ls.backlog.announced = roles
	peers.AskAll[struct{}](ctx, ls.Peers, ls.Peers.Roster(), "dead/announce", a, compareWait)
}
