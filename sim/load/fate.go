package load

import (
	"slices"

	"weir/sim/check"
	"weir/sim/draw"
	"weir/topology"
)

// This file is pure.

// second marks the path of the second record that a role makes of one.
const second = "+"

// fate decides what happens to a record that came by path, at the last role of that path.
func (w *Workload) fate(r Role, number uint64, path string) (f check.Fate) {
	if r.Gather == topology.GatherParts && w.lacks(r, number, path, nil) == tombstoneNothing {
		return check.Fate{Poison: true, AtOnce: true}
	}
	chance := draw.Mix(draw.Mix(w.seed, number), draw.Hash(path))
	run := draw.Mix(draw.Mix(w.seed, number/uint64(max(r.Runs, 1))), draw.Hash(path))
	switch u := draw.Unit(draw.Mix(run, 1)); {
	case u < r.Fails: // it passes in the end
		f.Fails = 1 + int(draw.Mix(chance, 2)%(attemptsMax-1))
	case u < r.Fails+r.Poisons:
		f.Poison = true
		f.AtOnce = r.Kind == topology.KindSink || draw.Mix(chance, 4)%3 == 0
	case u < r.Fails+r.Poisons+r.Hangs:
		f.Hangs = true
	case u < r.Fails+r.Poisons+r.Hangs+r.Kills:
		f.Kills = true
	default:
		f.Pair = draw.Unit(draw.Mix(chance, 3)) < r.Pairs
	}
	f.None = r.Drops > 0 && w.dropper(number) == r.Name && !f.Hopeless()
	return f
}

// dropper returns the role that makes nothing of a record, or "". No other role drops the record. Otherwise the dead letter of a merge
// could be without a body, which says what record it was.
func (w *Workload) dropper(number uint64) string {
	chance := draw.Mix(w.seed, draw.Mix(number, draw.Hash("drop")))
	r := w.pipeline.Roles[chance%uint64(len(w.pipeline.Roles))]
	if draw.Unit(draw.Mix(chance, 1)) < w.roles[r.Name].Drops*float64(len(w.roles)) {
		return r.Name
	}
	return ""
}

// outcomes returns what must happen to the records of each tap.
func (w *Workload) outcomes() map[string]check.Outcome {
	made := make(map[string]check.Outcome)
	for _, r := range w.pipeline.Roles {
		if r.Kind == topology.KindTap {
			made[r.Name] = w.outcome(r, r.Name)
		}
	}
	return made
}

// letterOf returns the number of the dead letter of a record that came by path.
func letterOf(path string) uint64 { return draw.Hash("dead " + path) }

func (w *Workload) outcome(r topology.Role, path string) check.Outcome {
	o := w.made(r, path)
	role := w.roles[r.Name]
	if role.Drops > 0 || r.Gather == topology.GatherParts {
		o.Nothing = func(n uint64, letters []uint64) bool {
			return w.fate(role, n, path).None || r.Gather == topology.GatherParts && w.lacks(role, n, path, letters) == tombstoneLetter
		}
	}
	if role.Pairs > 0 {
		o.Mixed = w.mixes
		second := w.made(r, path+second)
		o.Second = &second
		o.Paired = func(n uint64) bool { return w.fate(role, n, path).Pair }
	}
	return o
}

// made returns what must happen to one record that a role makes or a sink writes.
func (w *Workload) made(r topology.Role, path string) check.Outcome {
	o := check.Outcome{Path: path, Letter: letterOf(path)}
	if r.Kind == topology.KindSink || r.Kind == topology.KindWhole {
		o.Leaf = draw.Hash(path)
	}
	var next []check.Outcome
	for _, name := range w.next(r.Name, "") {
		to, _ := w.pipeline.Role(name)
		o := w.outcome(to, path+">"+name)
		edge := topology.Edge{From: r.Name, To: name}
		o.Lossy = w.pipeline.LossyOf(edge) != ""
		o.Detour = w.forks[name] == "" && !slices.Contains(w.pipeline.Graph.Edges, edge) // what a merge makes has the ID of its fork
		next = append(next, o)
	}
	if r.Send == topology.SendSplit {
		o.One = next
	} else {
		o.All = next
	}
	return o
}
