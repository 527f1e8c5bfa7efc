package load

import (
	"errors"

	"weir/node/dead"
	"weir/sim/check"
	"weir/sim/draw"
	"weir/stream"
	"weir/topology"
)

// Dead letters. A replay comes after the cause was mended: the role that gave a record up handles it then. The roles behind it treat
// the record as any other, and may give it up in their turn.

// hashOf returns a number for the ID of a record.
func hashOf(id stream.ID) uint64 {
	return draw.Mix(draw.Mix(draw.Mix(id.Source, id.Gen), draw.Mix(id.Seq, id.Path)), id.Sum)
}

// meet returns the fate of a record that a role gets now. The path ends with the role. meet notes a record that is replayed, or
// that will be given up.
func (w *Workload) meet(id topology.NodeID, role Role, r *stream.Record, number uint64, path string) check.Fate {
	f := w.fate(role, number, path)
	note := func(kind check.EventKind) {
		w.history.Add(check.Event{Kind: kind, Node: id, Record: number, Leaf: letterOf(path), M: hashOf(r.ID), Text: role.Name})
	}
	switch {
	case r.From == "": // no role has sent it
		note(check.EventReplayed)
		f.Poison, f.Hangs, f.Kills = false, false, false
	case f.AtOnce, f.Hopeless() && r.Attempt == attemptsMax:
		note(check.EventGivenUp)
	}
	return f
}

// Kept adds the dead letters in the file of a node that has ended to the history.
func (w *Workload) Kept(id topology.NodeID, path string) (err error) {
	store, err := dead.Open(path, true)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	var letters []dead.Letter
	if err := store.Each(dead.Filter{}, func(l dead.Letter) { letters = append(letters, l) }); err != nil {
		return err
	}
	for _, l := range letters {
		_, content, err := store.Get(l.ID)
		if err != nil {
			return err
		}
		number, way, err := w.origin(l.Role, &stream.Record{Out: stream.Out{Body: content.Body}})
		if err != nil {
			return err
		}
		w.history.Add(check.Event{Kind: check.EventKept, Node: id, Record: number, Leaf: letterOf(way + ">" + l.Role), Text: l.Role})
	}
	return nil
}
