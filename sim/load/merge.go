package load

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"weir/sim/check"
	"weir/stream"
	"weir/topology"
)

// Merges. What a merge makes of the copies of a record has the path of their fork, and the merge behind it: source>join. So the path does
// not say which branches there are.

// origin returns the number of the record that a role got, and the path by which the record came. Of parts it is that of their fork.
func (w *Workload) origin(role string, r *stream.Record) (number uint64, path string, err error) {
	fork := w.forks[role]
	if fork == "" {
		return w.parse(r.Body)
	}
	body, _, _ := bytes.Cut(r.Body, []byte("\n")) // a dead letter has the parts on lines of their own
	if len(r.Parts) > 0 {
		body = r.Parts[0].Body
	}
	if number, path, err = w.parse(body); err != nil {
		return 0, "", err
	}
	roles := strings.Split(path, ">")
	at := slices.IndexFunc(roles, func(r string) bool { return strings.TrimSuffix(r, second) == fork })
	return number, strings.Join(roles[:at+1], ">"), nil
}

// checkParts notes if a merge was given other parts than those of one fork.
func (h *handler) checkParts(number uint64, fork string, parts []stream.Record) {
	if parts == nil {
		return
	}
	want, why := h.w.parts(h.role.Name, h.w.forks[h.role.Name], number, fork, nil)
	next := 0
	right := h.role.Any || why == 0
	for _, p := range h.w.required(number, fork, parts) {
		n, path, err := h.w.parse(p.Body)
		i := slices.Index(want[next:], path)
		right = right && err == nil && n == number && i >= 0 && (i == 0 || h.role.Any)
		next += i + 1
	}
	if !right || !h.role.Any && next < len(want) {
		bodies := make([]string, len(parts))
		for i, p := range parts {
			bodies[i] = fmt.Sprintf("%.60s", p.Body)
		}
		h.w.history.Add(check.Event{Kind: check.EventParts, Node: h.id, Record: number, Text: fmt.Sprintf("%q, want %q", bodies, want)})
	}
}

// tombstone says why a branch gives a merge nothing. The highest counts.
type tombstone int

const (
	tombstoneNothing tombstone = iota + 1 // a role dropped the record
	tombstoneLetter                       // it is a dead letter
)

// lacks returns why a merge cannot merge the copies of record n, whose path ends with the merge. These are dead letters.
func (w *Workload) lacks(merge Role, n uint64, path string, letters []uint64) tombstone {
	parts, why := w.parts(merge.Name, w.forks[merge.Name], n, strings.TrimSuffix(path, ">"+merge.Name), letters)
	if merge.Any && len(parts) > 0 {
		return 0
	}
	if merge.Any && why > 0 {
		return tombstoneLetter // it makes no dead letter of its own
	}
	return why
}

// parts returns the paths of what comes to a merge of record n, which a role hands on by path.
func (w *Workload) parts(merge, role string, n uint64, path string, letters []uint64) (parts []string, why tombstone) {
	for _, to := range w.next(role, merge) {
		switch {
		case to == merge:
			parts = append(parts, path)
		case w.leads(to, merge):
			more, reason := w.through(merge, w.roles[to], n, path+">"+to, letters)
			parts, why = append(parts, more...), max(why, reason)
		}
	}
	return parts, why
}

// through returns the same for a record that a role gets. The path ends with that role.
func (w *Workload) through(merge string, r Role, n uint64, path string, letters []uint64) (parts []string, why tombstone) {
	if r.Gather == topology.GatherParts {
		if why = w.lacks(r, n, path, letters); why == tombstoneLetter {
			return nil, why
		}
	}
	fate := w.fate(r, n, path)
	switch {
	case fate.Hopeless(), slices.Contains(letters, letterOf(path)):
		return nil, tombstoneLetter
	case fate.None:
		return nil, tombstoneNothing
	}
	parts, why = w.parts(merge, r.Name, n, path, letters)
	if fate.Pair {
		more, reason := w.parts(merge, r.Name, n, path+second, letters)
		parts, why = append(parts, more...), max(why, reason)
	}
	return parts, why
}

// next returns the roles that handle what a role makes. A merge is behind its fork, but this one is behind the ends of its branches.
func (w *Workload) next(role, merge string) (roles []string) {
	for _, e := range w.least.Graph.Out(role) {
		if e.Port == "" && (w.forks[e.To] == "" || e.To == merge) { // the workload uses no ports
			roles = append(roles, e.To)
		}
	}
	for _, r := range w.pipeline.Roles {
		if w.forks[r.Name] == role && r.Name != merge {
			roles = append(roles, r.Name)
		}
	}
	return roles
}

// leads reports whether a merge gets parts of what a role makes.
func (w *Workload) leads(role, merge string) bool {
	return slices.ContainsFunc(w.next(role, merge), func(to string) bool { return to == merge || w.leads(to, merge) })
}
