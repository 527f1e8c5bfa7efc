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

// selection selects letters of a node: those with these ids, or all that fit the filter if there are no ids.
type selection struct {
	Filter dead.Filter `json:"filter"`
	IDs    []string    `json:"ids,omitempty"`
}

type deadList struct {
	Letters []dead.Letter `json:"letters"`
	More    int           `json:"more"` // how many others fit the filter

	Absent []topology.NodeID `json:"absent,omitempty"` // keepers outside the roster that the node knows of
}

// Answers are the calls of peers.
func (ls *Letters) Answers() map[string]peers.Answer {
	return map[string]peers.Answer{
		"dead/keep": peers.Once(ls.answerKeep), "dead/list": peers.Once(ls.answerList), "dead/get": peers.Once(ls.answerGet),
		"dead/drop": peers.Once(ls.answerDrop), "dead/replay": ls.answerReplay, "dead/compare": peers.Once(ls.answerCompare),
		"dead/keep-all": peers.Once(ls.answerKeepAll), "dead/announce": peers.Once(ls.keepers.answerAnnouncement),
		"dead/unite": peers.Once(ls.answerUnite), "dead/inherit": peers.Once(ls.answerInherit),
	}
}

func (ls *Letters) answerList(ctx context.Context, f dead.Filter) (l deadList, err error) {
	l.Absent = ls.Absent(f.Name)
	if ls.Store == nil {
		return l, nil
	}
	ls.catchUpBriefly(ctx) // so that no copy is counted
	f.Limit = min(cmp.Or(f.Limit, lettersShown), lettersShown)
	l.Letters, l.More, err = ls.Store.List(f)
	for i := range l.Letters {
		l.Letters[i].Keeper = string(ls.Self)
	}
	return l, err
}

func (ls *Letters) answerGet(_ context.Context, id string) (encoded, error) {
	if ls.Store == nil {
		return encoded{}, dead.ErrNone
	}
	l, c, err := ls.Store.Get(id)
	l.Keeper = string(ls.Self)
	return encoded{l, c.Encode()}, err
}

func (ls *Letters) answerDrop(_ context.Context, q selection) (d api.Dropped, err error) {
	locked, busy, err := ls.lock(q, func(other dead.Letter) bool { return other.Part })
	if err != nil {
		return d, err
	}
	defer ls.unlock(locked)
	d.Busy = busy
	if len(locked) > 0 {
		d.Letters, err = ls.retire(idsOf(locked))
	}
	return d, err
}

// lockedLetter is all that is kept of a letter in a drop or a replay, since letters are large.
type lockedLetter struct {
	id   string
	role runner.Key

	fork  string
	trail []byte
	part  bool
}

func lockedOf(l dead.Letter) lockedLetter {
	return lockedLetter{l.ID, runner.Key{Pipeline: l.Pipeline, Role: l.Role}, l.Fork, l.Trail, l.Part}
}

// lock reserves the selected letters, so that nobody else replays or drops them, and returns them with the oldest first. busy is
// how many of them somebody else had reserved. It adds those other pieces of their forks that goesAlong wants.
func (ls *Letters) lock(q selection, goesAlong func(dead.Letter) bool) (locked []lockedLetter, busy int, err error) {
	if ls.Store == nil {
		return nil, 0, nil
	}
	var all []lockedLetter
	selected, forks := make(map[string]bool), make(map[string]bool)
	add := func(l dead.Letter) {
		all = append(all, lockedOf(l))
		if l.Fork != "" {
			selected[l.ID], forks[l.Fork] = true, true
		}
	}
	if q.IDs == nil {
		err = ls.Store.Each(q.Filter, add)
	}
	for _, id := range q.IDs {
		err = errors.Join(err, ls.Store.Each(dead.Filter{Prefix: id}, add))
	}
	if err == nil && len(forks) > 0 {
		err = ls.Store.Each(dead.Filter{Parts: true}, func(l dead.Letter) {
			if forks[l.Fork] && !selected[l.ID] && goesAlong(l) {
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

// lockAll is lock for letters that are in the order of the store.
func (ls *Letters) lockAll(all []lockedLetter) (locked []lockedLetter, busy int) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, l := range slices.Backward(all) {
		if ls.locked[l.id] {
			busy += l.count()
			continue
		}
		ls.locked[l.id] = true
		locked = append(locked, l)
	}
	return locked, busy
}

// count is 1 for a letter, and 0 for a part.
func (l lockedLetter) count() int {
	if l.part {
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
