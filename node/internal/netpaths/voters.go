package netpaths

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"weir/topology"
)

// Voters that depend on a relay can lose their quorum with it. The leader therefore needs to know which nodes lack a
// direct path. Gossip makes every node contact every other, so each node knows that about itself, and notifies the
// voters. On a flat network, no notice is sent.

// noticeLifetime is how long a Notice is valid. It spans several renewals.
const noticeLifetime = 15 * time.Second

// Notice lists the live peers that a node does not reach directly.
type Notice struct {
	Node     topology.NodeID   `json:"node"`
	Indirect []topology.NodeID `json:"indirect"`
}

// NoticeTable holds the latest Notice of each node. Its zero value is empty, and it is safe for concurrent use.
type NoticeTable struct {
	mu      sync.Mutex
	entries map[topology.NodeID]noticeEntry
}

type noticeEntry struct {
	indirect  []topology.NodeID
	expiresAt time.Time
}

// Store replaces the notice of a node.
func (t *NoticeTable) Store(n Notice, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.entries == nil {
		t.entries = make(map[topology.NodeID]noticeEntry)
	}
	maps.DeleteFunc(t.entries, func(_ topology.NodeID, e noticeEntry) bool { return now.After(e.expiresAt) })
	t.entries[n.Node] = noticeEntry{n.Indirect, now.Add(noticeLifetime)}
}

// Indirect returns the lists of all valid notices, by node.
func (t *NoticeTable) Indirect(now time.Time) map[topology.NodeID][]topology.NodeID {
	t.mu.Lock()
	defer t.mu.Unlock()
	indirect := make(map[topology.NodeID][]topology.NodeID)
	for id, e := range t.entries {
		if len(e.indirect) > 0 && !now.After(e.expiresAt) {
			indirect[id] = e.indirect
		}
	}
	return indirect
}

// DirectGroup returns at least size of the candidates that all reach each other directly, or nil if it finds none. It
// retains the current voters where it can, so that a node that joins moves no vote without need.
//
// The search is greedy, because finding the largest such group (a clique) is NP-hard. Starting from each candidate in
// turn, it adds all nodes that fit: voters first, and then those with the fewest indirect peers.
func DirectGroup(candidates, voters []topology.NodeID, indirect map[topology.NodeID][]topology.NodeID, size int) []topology.NodeID {
	conflicts := make(map[topology.NodeID]map[topology.NodeID]bool)
	for _, id := range candidates {
		conflicts[id] = make(map[topology.NodeID]bool)
	}
	for _, id := range candidates {
		for _, peer := range indirect[id] {
			if conflicts[peer] != nil {
				conflicts[id][peer], conflicts[peer][id] = true, true
			}
		}
	}
	byConflicts := slices.SortedFunc(slices.Values(candidates), func(a, b topology.NodeID) int {
		return cmp.Or(len(conflicts[a])-len(conflicts[b]), cmp.Compare(a, b))
	})
	liveVoters := slices.DeleteFunc(slices.Clone(byConflicts), func(id topology.NodeID) bool { return !slices.Contains(voters, id) })
	order := slices.Concat(liveVoters, byConflicts)
	for _, first := range order {
		group := []topology.NodeID{first}
		for _, id := range order {
			if !slices.ContainsFunc(group, func(member topology.NodeID) bool { return member == id || conflicts[id][member] }) {
				group = append(group, id)
			}
		}
		if len(group) >= size {
			return group
		}
	}
	return nil
}
