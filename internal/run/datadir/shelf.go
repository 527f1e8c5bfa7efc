package datadir

import (
	"cmp"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/exitcode"
	"weir/node/api"
	"weir/node/dead"
)

// DeadLetters is the dead letters of data dirs whose nodes do not run, as after `weir up`. It answers the same calls as a node, except
// replay.
type DeadLetters struct {
	nodes  []string // names of the folders
	stores []*dead.Store
}

// ErrNoDeadLetters says that a directory has no file of dead letters.
var ErrNoDeadLetters = errors.New("no node has kept dead letters there")

// OpenDeadLetters opens the letters of the data dir, or of all that are in it.
func OpenDeadLetters(dir string) (*DeadLetters, error) {
	paths := append(glob.FindIn(dir, "dead.db"), glob.FindIn(dir, "*/dead.db")...)
	if len(paths) == 0 {
		return nil, exitcode.Errorf(exitcode.Usage, "--data-dir %s: %w", dir, ErrNoDeadLetters)
	}
	return openShelf(paths)
}

func openShelf(paths []string) (*DeadLetters, error) {
	s := new(DeadLetters)
	for _, path := range paths {
		store, err := dead.Open(path, false)
		if err != nil {
			s.Close()
			if errors.Is(err, dead.ErrInUse) {
				return nil, exitcode.Errorf(exitcode.Busy, "--data-dir %s: its node runs: ask it, without --data-dir", filepath.Dir(path))
			}
			return nil, exitcode.Errorf(exitcode.Disk, "%s: %w", path, err)
		}
		s.nodes, s.stores = append(s.nodes, filepath.Base(filepath.Dir(path))), append(s.stores, store)
	}
	return s, nil
}

// Close lets nodes open the letters again.
func (s *DeadLetters) Close() {
	for _, store := range s.stores {
		_ = store.Close() // what was written is on the disk
	}
}

// IDs returns the letters that are meant, each with the place of a store that has it. Nodes that have ended may not have compared their
// letters, so several may have one, or one that another has retired.
func (s *DeadLetters) IDs(f dead.Filter) (map[string]int, error) {
	at := make(map[string]int)
	for i, store := range slices.Backward(s.stores) {
		if err := store.Each(f, func(l dead.Letter) { at[l.ID] = i }); err != nil {
			return nil, err
		}
	}
	for _, store := range s.stores {
		_, retired, err := store.Find(slices.Collect(maps.Keys(at)))
		if err != nil {
			return nil, err
		}
		for _, id := range retired {
			delete(at, id)
		}
	}
	return at, nil
}

// All returns the letters that are meant, without their reasons.
func (s *DeadLetters) All(f dead.Filter) (all []dead.Letter, _ error) {
	at, err := s.IDs(f)
	for i, store := range s.stores {
		err = errors.Join(err, store.Each(f, func(l dead.Letter) {
			if first, meant := at[l.ID]; meant && first == i {
				l.Reason, l.Stderr = "", ""
				all = append(all, l)
			}
		}))
	}
	return all, err
}

// List returns the letters that p means, the newest first.
func (s *DeadLetters) List(p api.Pick) (api.Letters, error) {
	out := api.Letters{Letters: []dead.Letter{}}
	at, err := s.IDs(dead.Filter{Name: p.Name})
	if err != nil {
		return out, err
	}
	for i, store := range s.stores {
		taken := 0
		if err := store.Each(dead.Filter{Name: p.Name}, func(l dead.Letter) {
			if first, meant := at[l.ID]; !meant || first != i {
				return
			}
			if taken++; taken > p.Limit && p.Limit > 0 {
				out.More++
				return
			}
			l.Keeper = s.nodes[i]
			out.Letters = append(out.Letters, l)
		}); err != nil {
			return out, err
		}
	}
	slices.SortStableFunc(out.Letters, func(a, b dead.Letter) int { return cmp.Compare(b.TimeMS, a.TimeMS) })
	if over := len(out.Letters) - p.Limit; p.Limit > 0 && over > 0 {
		out.Letters, out.More = out.Letters[:p.Limit], out.More+over
	}
	return out, nil
}

// find returns the only letter whose id begins so, and the place of its store.
func (s *DeadLetters) find(prefix string) (id string, at int, err error) {
	if err := dead.CheckPrefix(prefix); err != nil {
		return "", 0, exitcode.Wrap(exitcode.Usage, err)
	}
	places, err := s.IDs(dead.Filter{Prefix: prefix})
	ids := slices.Sorted(maps.Keys(places))
	switch {
	case err != nil:
		return "", 0, err
	case len(ids) == 0:
		return "", 0, exitcode.Errorf(exitcode.Usage, "there is no dead letter %s", prefix)
	case len(ids) > 1:
		return "", 0, exitcode.Errorf(exitcode.Usage, "%s begins several dead letters: %s", prefix, strings.Join(ids[:min(len(ids), 4)], ", "))
	}
	return ids[0], places[ids[0]], nil
}

// Show returns the first letter that p names, with its body.
func (s *DeadLetters) Show(p api.Pick) (out api.Letter, err error) {
	id, at, err := s.find(p.IDs[0])
	if err != nil {
		return out, err
	}
	l, c, err := s.stores[at].Get(id)
	l.Keeper = s.nodes[at]
	return api.Letter{Letter: l, Body: c.Body}, err
}

// Drop removes the letters that p means.
func (s *DeadLetters) Drop(p api.Pick) (out api.Dropped, err error) {
	meant := make(map[string]int)
	if len(p.IDs) == 0 {
		if meant, err = s.IDs(dead.Filter{Name: p.Name}); err != nil {
			return out, err
		}
	}
	for _, prefix := range p.IDs {
		id, at, err := s.find(prefix)
		if err != nil {
			return out, err
		}
		meant[id] = at
	}
	parts, err := s.partsOf(meant)
	if err != nil {
		return out, err
	}
	for _, store := range s.stores {
		held, _, err := store.Find(slices.AppendSeq(slices.Clip(parts), maps.Keys(meant)))
		if err == nil && len(held) > 0 {
			_, err = store.Retire(held...)
		}
		if err != nil {
			return out, err
		}
	}
	return api.Dropped{Letters: len(meant)}, nil
}

// partsOf returns the ids of the parts that merges have stored for a replay of some letters.
func (s *DeadLetters) partsOf(letters map[string]int) (ids []string, _ error) {
	all, err := s.All(dead.Filter{Parts: true})
	forks := make(map[string]bool)
	for _, l := range all {
		_, meant := letters[l.ID]
		forks[l.Fork] = forks[l.Fork] || meant
	}
	for _, l := range all {
		if l.Part && forks[l.Fork] {
			ids = append(ids, l.ID)
		}
	}
	return ids, err
}

// MoveFromRemovedNodes moves the letters of nodes that the pipeline file has no more to a node that it has.
func (s *DeadLetters) MoveFromRemovedNodes(pipeline string, stays func(node string) bool) error {
	to := slices.IndexFunc(s.nodes, stays)
	for i, store := range s.stores {
		if to < 0 || stays(s.nodes[i]) {
			continue
		}
		var ids []string
		if err := store.Each(dead.Filter{Name: pipeline, Parts: true}, func(l dead.Letter) { ids = append(ids, l.ID) }); err != nil {
			return err
		}
		for _, id := range ids {
			l, c, err := store.Get(id)
			if err == nil {
				_, err = s.stores[to].Put(l, c)
			}
			if err != nil {
				return exitcode.Errorf(exitcode.Disk, "move dead letter %s from %s to %s: %w", id, s.nodes[i], s.nodes[to], err)
			}
		}
		if _, err := store.Drop(ids...); err != nil {
			return err
		}
	}
	return nil
}
