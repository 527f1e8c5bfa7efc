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
// since it may have stored one in its last moment. That lasts until it returns or is evicted.

// announcement says of which roles a node keeps letters, as sorted "pipeline/role".
type announcement struct {
	Node  topology.NodeID `json:"node"`
	Roles []string        `json:"roles"`
}

// keepers is what a node remembers of the nodes with a disk. Its methods may be called concurrently.
type keepers struct {
	mu    sync.Mutex
	boots map[topology.NodeID]uint64   // of those that were in the roster, and have not left it on their own
	roles map[topology.NodeID][]string // as they were announced
}

// observe follows the roster.
func (k *keepers) observe(s *consensus.State) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, n := range s.Roster {
		if n.Disk && !slices.Contains(n.Tags, topology.TagCaller) { // The pipeline of a caller ends with it.
			k.boots[n.ID] = n.Boot
		}
	}
	maps.DeleteFunc(k.boots, func(id topology.NodeID, boot uint64) bool { return s.HasLeft(id, boot) || s.GaveUp(id) })
	maps.DeleteFunc(k.roles, func(id topology.NodeID, roles []string) bool { return len(roles) == 0 || s.GaveUp(id) })
}

func (k *keepers) answerAnnouncement(_ context.Context, a announcement) (struct{}, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.roles[a.Node] = a.Roles
	return struct{}{}, nil
}

// Absent returns the nodes outside the roster that may keep letters of a PIPELINE or PIPELINE/ROLE; "" means of any.
func (ls *Letters) Absent(name string) []topology.NodeID {
	s, k := ls.State(), &ls.keepers
	k.observe(s)
	meant := func(role string) bool { return name == "" || strings.HasPrefix(role+"/", name+"/") }
	k.mu.Lock()
	defer k.mu.Unlock()
	ids := slices.Collect(maps.Keys(k.boots))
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
	if slices.Equal(roles, ls.backlog.announced) && (!rosterChanged || len(roles) == 0) {
		return
	}
	ls.backlog.announced = roles
	peers.AskAll[struct{}](ctx, ls.Peers, ls.Peers.Roster(), "dead/announce", announcement{ls.Self, roles}, compareWait)
}
