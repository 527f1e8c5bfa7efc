package letters

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"weir/internal/connector/deadrow"
	"weir/internal/dead"
	"weir/internal/roleconfig"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/topology"
)

// letterSelector selects dead letters on one node: those with the given IDs or, without IDs, all that match the filter.
type letterSelector struct {
	Filter dead.Filter `json:"filter"`
	IDs    []string    `json:"ids,omitempty"`
	// OverwritesRows lets a replay overwrite the rows of an upsert table that may be newer.
	OverwritesRows bool `json:"overwrites_rows,omitempty"`
}

// listResponse is one node's response to a request to list dead letters.
type listResponse struct {
	Letters []dead.Letter `json:"letters"`
	More    int           `json:"more"` // how many more match the filter

	// Absent has the nodes that may still store dead letters but cannot be asked, because they are not in the roster. It
	// lists only those that the responding node knows of.
	Absent []topology.NodeID `json:"absent,omitempty"`
}

// PeerHandlers returns the RPC handlers for requests from other nodes, by request name. Dead letters are spread over the disks
// of several nodes, so the node that serves a user's request forwards it to these handlers on each of them.
//
// Several nodes may also have a copy of one dead letter. They compare their lists of IDs, in order to remove such
// duplicates and to spread deletions.
func (ls *Letters) PeerHandlers() map[string]peers.Answer {
	// peers.Once adapts a handler that sends a single response. A replay streams several.
	return map[string]peers.Answer{
		// Store a dead letter, list those on this node, or fetch one.
		"dead/keep": peers.Once(ls.handleStore), "dead/list": peers.Once(ls.handleList), "dead/get": peers.Once(ls.handleGet),
		// Delete dead letters, replay them, or compare lists of IDs.
		"dead/drop": peers.Once(ls.handleDrop), "dead/replay": ls.handleReplay, "dead/compare": peers.Once(ls.handleCompare),
		// Store several dead letters, or record another node's announcement of the roles for which it stores some.
		"dead/keep-all": peers.Once(ls.handleStoreBatch), "dead/announce": peers.Once(ls.owners.handleAnnouncement),
		// Move all that is stored for a fork to one node, or accept the dead letters that another node hands over.
		"dead/unite": peers.Once(ls.handleCollect), "dead/inherit": peers.Once(ls.handleHandover),
		// Mark the dead letters of a file that is read in a new version.
		"dead/mark-replaced": peers.Once(ls.handleMarkReplaced),
		// Store such a replacement for a node that is down, or list those stored.
		"dead/record-missed": peers.Once(ls.handleRecordMissed), "dead/list-missed": peers.Once(ls.handleListMissed),
		// Learn that a dead letter is about to be stored, or count the lines that upsert sinks have skipped in a replay.
		"dead/notice": peers.Once(ls.handleNotice), "dead/take-skipped": peers.Once(ls.handleTakeSkipped),
	}
}

func (ls *Letters) handleList(ctx context.Context, f dead.Filter) (resp listResponse, err error) {
	resp.Absent = ls.Absent(f.Name)
	if ls.Store == nil {
		return resp, nil
	}
	// Compare lists of IDs with the other nodes first, under a short timeout, so that no duplicates are counted.
	ls.compareBriefly(ctx)
	f.Limit = min(cmp.Or(f.Limit, maxListedLetters), maxListedLetters)
	resp.Letters, resp.More, err = ls.Store.List(f)
	for i := range resp.Letters {
		resp.Letters[i].Keeper = string(ls.Self) // the node that stores it
		resp.Letters[i].Excerpt = deadrow.Excerpt(ls.Store, resp.Letters[i])
	}
	return resp, err
}

func (ls *Letters) handleGet(_ context.Context, id string) (wireLetter, error) {
	if ls.Store == nil {
		return wireLetter{}, dead.ErrNone
	}
	l, c, err := ls.Store.Get(id)
	l.Keeper = string(ls.Self)
	return wireLetter{Letter: l, Record: c.Encode()}, err // the dead letter's metadata and its encoded content
}

func (ls *Letters) handleDrop(_ context.Context, sel letterSelector) (resp api.Dropped, err error) {
	// When a record fails in one branch of a fork, the merge stores the outputs of the other branches for a replay. Drop
	// those parts too.
	locked, busy, err := ls.lockSelected(sel, func(other dead.Letter) bool { return other.Part })
	if err != nil {
		return resp, err
	}
	defer ls.unlock(locked)
	resp.Busy = busy
	if len(locked) > 0 {
		resp.Letters, err = ls.retire(idsOf(locked)) // deletes them here now; other nodes delete their copies when they next compare IDs
	}
	return resp, err
}

// lockedLetter describes a dead letter that a drop or a replay has locked. It holds only a few fields, because entire
// dead letters are large.
type lockedLetter struct {
	id   string
	role roleconfig.Key

	// The remaining fields are set only for a record from within a fork: a dead letter of one branch, or the output of
	// another branch that was stored with it.
	fork         string
	sequencePath []byte // the record's position in the fork
	isPart       bool   // not a failure, but the output of a successful branch that the merge has stored
}

func newLockedLetter(l dead.Letter) lockedLetter {
	return lockedLetter{l.ID, roleconfig.Key{Pipeline: l.Pipeline, Role: l.Role}, l.Fork, l.SequencePath, l.Part}
}

// lockSelected locks the selected dead letters, so that nobody else replays or drops them, and returns them oldest first.
// If one of them belongs to a fork, it also locks the fork's other stored records for which includeRelated is true. busy
// is the number of dead letters that another request had already locked.
func (ls *Letters) lockSelected(sel letterSelector, includeRelated func(dead.Letter) bool) (locked []lockedLetter, busy int, err error) {
	if ls.Store == nil {
		return nil, 0, nil
	}
	var all []lockedLetter
	selected, forks := make(map[string]bool), make(map[string]bool)
	add := func(l dead.Letter) {
		all = append(all, newLockedLetter(l))
		if l.Fork != "" {
			selected[l.ID], forks[l.Fork] = true, true
		}
	}
	if sel.IDs == nil {
		err = ls.Store.Each(sel.Filter, add)
	}
	for _, id := range sel.IDs {
		err = errors.Join(err, ls.Store.Each(dead.Filter{Prefix: id}, add))
	}
	if err == nil && len(forks) > 0 {
		err = ls.Store.Each(dead.Filter{Parts: true}, func(l dead.Letter) {
			if forks[l.Fork] && !selected[l.ID] && includeRelated(l) {
				add(l)
			}
		})
	}
	if err != nil {
		return nil, 0, err
	}
	locked, busy = ls.lockAll(all)
	return locked, busy, nil
}

// lockAll locks dead letters that are given newest first, as the store lists them. It returns those that it has locked,
// oldest first, and the number that were already locked.
func (ls *Letters) lockAll(all []lockedLetter) (locked []lockedLetter, busy int) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, l := range slices.Backward(all) {
		if ls.locked[l.id] {
			busy += l.letterCount()
			continue
		}
		ls.locked[l.id] = true
		locked = append(locked, l)
	}
	return locked, busy
}

// letterCount returns 1 for a dead letter, and 0 for a stored part, which users do not see.
func (l lockedLetter) letterCount() int {
	if l.isPart {
		return 0
	}
	return 1
}

func (ls *Letters) unlock(locked []lockedLetter) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, l := range locked {
		delete(ls.locked, l.id)
		delete(ls.replaying, l.id) // the subset of the locked dead letters that a replay has claimed
	}
}

func idsOf(letters []lockedLetter) (ids []string) {
	for _, l := range letters {
		ids = append(ids, l.id)
	}
	return ids
}
