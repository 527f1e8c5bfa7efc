package datadir

import (
	"cmp"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/connector/deadrow"
	"weir/internal/dead"
	"weir/internal/failure/exitcode"
	"weir/node/api"
	"weir/stream"
)

// DeadLetters gives offline access to the dead letters in a data directory whose nodes are not running, as after
// `weir up` has exited. Each node has its own store, and DeadLetters presents their union. It supports the same
// requests as a running node, except for replay.
type DeadLetters struct {
	dir    string   // the argument of OpenDeadLetters
	nodes  []string // nodes[i] is the name of the directory of stores[i]
	stores []*dead.Store
}

// ErrNoDeadLetters is returned for a directory that has no dead letter database.
var ErrNoDeadLetters = errors.New("no node has stored dead letters there")

// OpenDeadLetters opens the dead letter database in dir, and those in its immediate subdirectories.
func OpenDeadLetters(dir string) (*DeadLetters, error) {
	paths := append(glob.FindIn(dir, "dead.db"), glob.FindIn(dir, "*/dead.db")...)
	if len(paths) == 0 {
		return nil, exitcode.Errorf(exitcode.Usage, "--data-dir %s: %w", dir, ErrNoDeadLetters)
	}
	dl, err := openDeadLetterFiles(paths)
	if err == nil {
		dl.dir = dir
	}
	return dl, err
}

func openDeadLetterFiles(paths []string) (*DeadLetters, error) {
	dl := new(DeadLetters)
	for _, path := range paths {
		store, err := dead.Open(path, false) // false keeps fsync on
		if err != nil {
			dl.Close()
			if errors.Is(err, dead.ErrInUse) {
				return nil, exitcode.Errorf(exitcode.Busy, "--data-dir %s: its node is running: omit --data-dir to query the node", filepath.Dir(path))
			}
			return nil, exitcode.Errorf(exitcode.Disk, "%s: %w", path, err)
		}
		dl.nodes, dl.stores = append(dl.nodes, filepath.Base(filepath.Dir(path))), append(dl.stores, store)
	}
	return dl, nil
}

// Close closes the stores, so that nodes can open them again.
func (dl *DeadLetters) Close() {
	for _, store := range dl.stores {
		_ = store.Close() // All writes are already on disk.
	}
}

// IDs returns the IDs of the dead letters that match f, each mapped to the index of the first store that has it.
//
// Running nodes exchange updates that keep their stores consistent, but they may have stopped before they finished. Several
// stores may therefore have the same dead letter, or one may still have a dead letter that another has retired, which means
// replayed or dropped. Retired ones are omitted.
func (dl *DeadLetters) IDs(f dead.Filter) (map[string]int, error) {
	storeOf := make(map[string]int)
	for i, store := range slices.Backward(dl.stores) {
		if err := store.Each(f, func(l dead.Letter) { storeOf[l.ID] = i }); err != nil {
			return nil, err
		}
	}
	for _, store := range dl.stores {
		_, retired, err := store.Find(slices.Collect(maps.Keys(storeOf)))
		if err != nil {
			return nil, err
		}
		for _, id := range retired {
			delete(storeOf, id)
		}
	}
	return storeOf, nil
}

// MarkReplaced marks the dead letters that r selects in all stores.
func (dl *DeadLetters) MarkReplaced(r dead.Replacement) (err error) {
	for _, store := range dl.stores {
		err = errors.Join(err, store.MarkReplaced(r))
	}
	return err
}

// MarkMissed applies the replacements that any store has recorded to all, since the next run may lack that store's node.
func (dl *DeadLetters) MarkMissed() (err error) {
	for _, recorder := range dl.stores {
		missed, readErr := recorder.Missed()
		err = errors.Join(err, readErr)
		for _, store := range dl.stores {
			err = errors.Join(err, store.MarkReplaced(missed...))
		}
	}
	return err
}

// Each calls visit once for each dead letter that matches f.
func (dl *DeadLetters) Each(f dead.Filter, visit func(dead.Letter)) error {
	storeOf, err := dl.IDs(f)
	for i, store := range dl.stores {
		err = errors.Join(err, store.Each(f, func(l dead.Letter) {
			if firstStore, selected := storeOf[l.ID]; selected && firstStore == i {
				visit(l)
			}
		}))
	}
	return err
}

// All returns the dead letters that match f, each only once. It clears their text fields Reason and Stderr, which can be
// long.
func (dl *DeadLetters) All(f dead.Filter) (all []dead.Letter, _ error) {
	err := dl.Each(f, func(l dead.Letter) {
		l.Reason, l.Stderr = "", ""
		all = append(all, l)
	})
	return all, err
}

// A CountedLetter is a dead letter with the number of its lines. A file or a document counts as one.
type CountedLetter struct {
	dead.Letter
	Lines uint64
}

// Counted is All with the number of lines.
func (dl *DeadLetters) Counted(f dead.Filter) (all []CountedLetter, _ error) {
	storeOf, err := dl.IDs(f)
	for id, i := range storeOf {
		l, content, err := dl.stores[i].Get(id)
		if err != nil {
			return nil, err
		}
		l.Reason, l.Stderr = "", ""
		counted := CountedLetter{l, 1}
		if record := (stream.Out{Header: content.Header, Body: content.Body}); !record.IsIndivisible() {
			counted.Lines = record.LineCount()
		}
		all = append(all, counted)
	}
	return all, err
}

// List returns the dead letters of the pipeline or role that filter names, newest first. If filter.Limit is positive,
// it returns at most that many, and sets the field More of the result to the number that it has left out.
func (dl *DeadLetters) List(filter api.Pick) (api.Letters, error) {
	out := api.Letters{Letters: []dead.Letter{}}
	storeOf, err := dl.IDs(dead.Filter{Name: filter.Name})
	if err != nil {
		return out, err
	}
	for i, store := range dl.stores {
		count := 0
		if err := store.Each(dead.Filter{Name: filter.Name}, func(l dead.Letter) {
			if firstStore, selected := storeOf[l.ID]; !selected || firstStore != i {
				return
			}
			if count++; count > filter.Limit && filter.Limit > 0 {
				out.More++
				return
			}
			l.Keeper = dl.nodes[i] // Keeper is the node that stores the dead letter.
			out.Letters = append(out.Letters, l)
		}); err != nil {
			return out, err
		}
	}
	slices.SortStableFunc(out.Letters, func(a, b dead.Letter) int { return cmp.Compare(b.TimeMS, a.TimeMS) })
	if excess := len(out.Letters) - filter.Limit; filter.Limit > 0 && excess > 0 {
		out.Letters, out.More = out.Letters[:filter.Limit], out.More+excess
	}
	for i, l := range out.Letters {
		out.Letters[i].Excerpt = deadrow.Excerpt(dl.stores[storeOf[l.ID]], l)
	}
	return out, nil
}

// resolvePrefix returns the ID of the only dead letter that starts with prefix, and the index of its store.
func (dl *DeadLetters) resolvePrefix(prefix string) (id string, storeIndex int, err error) {
	if err := dead.CheckPrefix(prefix); err != nil {
		return "", 0, exitcode.Wrap(exitcode.Usage, err)
	}
	storeOf, err := dl.IDs(dead.Filter{Prefix: prefix})
	ids := slices.Sorted(maps.Keys(storeOf))
	switch {
	case err != nil:
		return "", 0, err
	case len(ids) == 0:
		return "", 0, exitcode.Errorf(exitcode.Usage, "there is no dead letter %s", prefix)
	case len(ids) > 1:
		return "", 0, exitcode.Errorf(exitcode.Usage, "the prefix %s matches several dead letters: %s", prefix, strings.Join(ids[:min(len(ids), 4)], ", "))
	}
	return ids[0], storeOf[ids[0]], nil
}

// Show returns one dead letter with its body. filter.IDs[0] holds its ID, or a prefix that matches only that ID.
func (dl *DeadLetters) Show(filter api.Pick) (out api.Letter, err error) {
	id, i, err := dl.resolvePrefix(filter.IDs[0])
	if err != nil {
		return out, err
	}
	l, content, err := dl.stores[i].Get(id)
	l.Keeper = dl.nodes[i]
	return api.Letter{Letter: l, Body: deadrow.ShownBody(content)}, err
}

// Drop removes the dead letters that filter selects.
//
// If a record fails in one branch of a fork, the merge saves the outputs of the other branches, the parts, in the dead
// letter store. Replaying the dead letter can then complete the merge. Drop removes those parts along with the dead letter.
func (dl *DeadLetters) Drop(filter api.Pick) (out api.Dropped, err error) {
	selected := make(map[string]int)
	if len(filter.IDs) == 0 {
		if selected, err = dl.IDs(dead.Filter{Name: filter.Name}); err != nil {
			return out, err
		}
	}
	for _, prefix := range filter.IDs {
		id, i, err := dl.resolvePrefix(prefix)
		if err != nil {
			return out, err
		}
		selected[id] = i
	}
	parts, err := dl.mergePartIDs(selected)
	if err != nil {
		return out, err
	}
	for _, store := range dl.stores {
		// Retire deletes dead letters, and prevents them from being stored again.
		present, _, err := store.Find(slices.AppendSeq(slices.Clip(parts), maps.Keys(selected)))
		if err == nil && len(present) > 0 {
			_, err = store.Retire(present...)
		}
		if err != nil {
			return out, err
		}
	}
	return api.Dropped{Letters: len(selected)}, nil
}

// mergePartIDs returns the IDs of the parts that merges have saved for the given dead letters (see Drop).
func (dl *DeadLetters) mergePartIDs(deadLetters map[string]int) (ids []string, _ error) {
	// A part is stored like a dead letter, with the flag Part, and is listed only if the filter sets Parts. Its field Fork
	// identifies the forked record, and is equal to that of the dead letter that it belongs to.
	all, err := dl.All(dead.Filter{Parts: true})
	forkHasSelected := make(map[string]bool) // by Fork: one of deadLetters belongs to that forked record
	for _, l := range all {
		_, selected := deadLetters[l.ID]
		forkHasSelected[l.Fork] = forkHasSelected[l.Fork] || selected
	}
	for _, l := range all {
		if l.Part && forkHasSelected[l.Fork] {
			ids = append(ids, l.ID)
		}
	}
	return ids, err
}

// MoveFromRemovedNodes moves a pipeline's dead letters off the nodes that the pipeline no longer uses after an edit of the
// pipeline file. They go to the first node that is still in use. It does nothing if there is no such node.
func (dl *DeadLetters) MoveFromRemovedNodes(pipeline string, inUse func(node string) bool) error {
	dst := slices.IndexFunc(dl.nodes, inUse)
	for i, store := range dl.stores {
		if dst < 0 || inUse(dl.nodes[i]) {
			continue
		}
		var ids []string
		if err := store.Each(dead.Filter{Name: pipeline, Parts: true}, func(l dead.Letter) { ids = append(ids, l.ID) }); err != nil {
			return err
		}
		for _, id := range ids {
			if err := copyDeadLetter(store, dl.stores[dst], id); err != nil {
				return exitcode.Errorf(exitcode.Disk, "move dead letter %s from %s to %s: %w", id, dl.nodes[i], dl.nodes[dst], err)
			}
		}
		if _, err := store.Drop(ids...); err != nil {
			return err
		}
	}
	return nil
}
