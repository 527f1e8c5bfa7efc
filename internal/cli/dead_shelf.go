package cli

import (
	"cmp"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/exit"
	"weir/internal/base/glob"
	"weir/node/api"
	"weir/node/dead"
)

// shelf is the dead letters of data dirs whose nodes do not run, as after `weir up`. It answers the same calls as a node, except
// replay.
type shelf struct {
	nodes  []string // names of the folders
	stores []*dead.Store
}

// pickQuery writes a Pick as the parameters of a route.
func pickQuery(p api.Pick) string {
	pipeline, role, _ := strings.Cut(p.Name, "/")
	params := map[string]string{"pipeline": pipeline, "role": role}
	if p.Limit > 0 {
		params["limit"] = strconv.Itoa(p.Limit)
	}
	q := query(params)
	for _, id := range p.IDs {
		q += api.Path("&id=%s", id)
	}
	return q
}

// askDead asks for a route, at the client's node or, where dir is given, on what is in it.
func askDead[Out any](c *client, dir, route string, p api.Pick, on func(*shelf, api.Pick) (Out, error)) (out Out, err error) {
	if dir == "" {
		return out, c.call(route, nil, &out)
	}
	s, err := openShelf(dir)
	if err != nil {
		return out, err
	}
	defer s.close()
	return on(s, p)
}

var errNoShelf = errors.New("no node has kept dead letters there")

// openShelf opens the letters of the data dir, or of all that are in it.
func openShelf(dir string) (*shelf, error) {
	paths := append(glob.In(dir, "dead.db"), glob.In(dir, "*/dead.db")...)
	if len(paths) == 0 {
		return nil, exit.Errorf(exit.Usage, "--data-dir %s: %w", dir, errNoShelf)
	}
	s := new(shelf)
	for _, path := range paths {
		store, err := dead.Open(path, false)
		if err != nil {
			s.close()
			if errors.Is(err, dead.ErrInUse) {
				return nil, exit.Errorf(exit.Busy, "--data-dir %s: its node runs: ask it, without --data-dir", filepath.Dir(path))
			}
			return nil, exit.Errorf(exit.Disk, "%s: %w", path, err)
		}
		s.nodes, s.stores = append(s.nodes, filepath.Base(filepath.Dir(path))), append(s.stores, store)
	}
	return s, nil
}

func (s *shelf) close() {
	for _, store := range s.stores {
		_ = store.Close() // what was written is on the disk
	}
}

// ids returns the letters that are meant, each with the place of a store that has it. Nodes that have ended may not have compared their
// letters, so several may have one, or one that another has retired.
func (s *shelf) ids(f dead.Filter) (map[string]int, error) {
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

func (s *shelf) list(p api.Pick) (api.Letters, error) {
	out := api.Letters{Letters: []dead.Letter{}}
	at, err := s.ids(dead.Filter{Name: p.Name})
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
func (s *shelf) find(prefix string) (id string, at int, err error) {
	if err := dead.CheckPrefix(prefix); err != nil {
		return "", 0, exit.With(exit.Usage, err)
	}
	places, err := s.ids(dead.Filter{Prefix: prefix})
	ids := slices.Sorted(maps.Keys(places))
	switch {
	case err != nil:
		return "", 0, err
	case len(ids) == 0:
		return "", 0, exit.Errorf(exit.Usage, "there is no dead letter %s", prefix)
	case len(ids) > 1:
		return "", 0, exit.Errorf(exit.Usage, "%s begins several dead letters: %s", prefix, strings.Join(ids[:min(len(ids), 4)], ", "))
	}
	return ids[0], places[ids[0]], nil
}

func (s *shelf) show(p api.Pick) (out api.Letter, err error) {
	id, at, err := s.find(p.IDs[0])
	if err != nil {
		return out, err
	}
	l, c, err := s.stores[at].Get(id)
	l.Keeper = s.nodes[at]
	return api.Letter{Letter: l, Body: c.Body}, err
}

func (s *shelf) drop(p api.Pick) (out api.Dropped, err error) {
	meant := make(map[string]int)
	if len(p.IDs) == 0 {
		if meant, err = s.ids(dead.Filter{Name: p.Name}); err != nil {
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
	for _, store := range s.stores {
		held, _, err := store.Find(slices.Sorted(maps.Keys(meant)))
		if err == nil && len(held) > 0 {
			_, err = store.Retire(held...)
		}
		if err != nil {
			return out, err
		}
	}
	return api.Dropped{Letters: len(meant)}, nil
}
