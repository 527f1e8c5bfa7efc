package letters

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"weir/node/api"
	"weir/node/dead"
	"weir/node/peers"
	"weir/node/runner"
	"weir/topology"
)

// letterSelector selects dead letters on one node: those with the given IDs or, without IDs, all that match the filter.
type letterSelector struct {
	Filter dead.Filter `json:"filter"`
	IDs    []string    `json:"ids,omitempty"`
}

// listResponse is one node's response to a request to list dead letters.
type listResponse struct {
	Letters []dead.Letter `json:"letters"`
	More    int           `json:"more"` // how many more match the filter

	// Absent has the nodes outside the roster that may store dead letters, as far as the responding node knows.
	Absent []topology.NodeID `json:"absent,omitempty"`
}

// Answers returns the handlers for requests from other nodes, by request name. Dead letters are spread over the disks
// of several nodes, so the node that serves a user's request forwards it to these handlers on each of them.
func (ls *Letters) Answers() map[string]peers.Answer {
	// peers.Once adapts a handler that sends a single response. A replay streams several.
	return map[string]peers.Answer{
		"dead/keep": peers.Once(ls.handleStore), "dead/list": peers.Once(ls.handleList), "dead/get": peers.Once(ls.handleGet),
		"dead/drop": peers.Once(ls.handleDrop), "dead/replay": ls.handleReplay, "dead/compare": peers.Once(ls.handleCompare),
		"dead/keep-all": peers.Once(ls.handleStoreBatch), "dead/announce": peers.Once(ls.owners.handleAnnouncement),
		"dead/unite": peers.Once(ls.handleCollect), "dead/inherit": peers.Once(ls.handleHandover),
	}
}

func (ls *Letters) handleList(ctx context.Context, f dead.Filter) (resp listResponse, err error) {
	resp.Absent = ls.Absent(f.Name)
	if ls.Store == nil {
		return resp, nil
	}
	ls.compareBriefly(ctx) // so that duplicates on other nodes are not counted
	f.Limit = min(cmp.Or(f.Limit, maxListedLetters), maxListedLetters)
	resp.Letters, resp.More, err = ls.Store.List(f)
	for i := range resp.Letters {
		resp.Letters[i].Keeper = string(ls.Self) // the node that stores it
	}
	return resp, err
}

func (ls *Letters) handleGet(_ context.Context, id string) (wireLetter, error) {
	if ls.Store == nil {
		return wireLetter{}, dead.ErrNone
	}
	l, c, err := ls.Store.Get(id)
	l.Keeper = string(ls.Self)
	return wireLetter{l, c.Encode()}, err
}

func (ls *Letters) handleDrop(_ context.Context, sel letterSelector) (resp api.Dropped, err error) {
	// Also drop the parts that a merge has stored for these dead letters.
	locked, busy, err := ls.lockSelected(sel, func(other dead.Letter) bool { return other.Part })
	if err != nil {
		return resp, err
	}
	defer ls.unlock(locked)
	resp.Busy = busy
	if len(locked) > 0 {
		resp.Letters, err = ls.retire(idsOf(locked))
	}
	return resp, err
}

// lockedLetter is the little that a drop or replay holds in memory of a dead letter, because entire ones are large.
type lockedLetter struct {
	id   string
	role runner.Key

	// The remaining fields are set for a piece of a fork, which is a record that was copied to the branches of a merge.
	fork         string // the fork's ID
	sequencePath []byte // the piece's position in the fork
	isPart       bool   // not a failure, but the output of a successful branch that the merge has stored
}

func newLockedLetter(l dead.Letter) lockedLetter {
	return lockedLetter{l.ID, runner.Key{Pipeline: l.Pipeline, Role: l.Role}, l.Fork, l.Trail, l.Part}
}

// lockSelected reserves the selected dead letters, so that nobody else replays or drops them, and returns them oldest
// first. It also reserves the other pieces of their forks for which includePiece is true. busy is the number of dead
// letters that were already reserved.
func (ls *Letters) lockSelected(sel letterSelector, includePiece func(dead.Letter) bool) (locked []lockedLetter, busy int, err error) {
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
			if forks[l.Fork] && !selected[l.ID] && includePiece(l) {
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

// lockAll reserves dead letters that are given newest first, as the store lists them. For the results, see
// lockSelected.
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
		delete(ls.replaying, l.id)
	}
}

func idsOf(letters []lockedLetter) (ids []string) {
	for _, l := range letters {
		ids = append(ids, l.id)
	}
	return ids
}
