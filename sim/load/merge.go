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

// This file predicts and checks what merges receive in the simulated workload. A fork copies a record to several
// branches, and a merge joins the results of the branches, which are called parts. Workload.forkOf maps each merge to
// the role that is its fork. What each role does with each record is deterministic, and is called the record's fate.
//
// The body of each record contains the number of its source record and a path, which lists the roles that the record has
// passed, separated by ">". A merge's output has the path up to the fork, followed directly by the merge, as in
// "source>join". The path thus does not depend on which branches there are.

// identifyRecord returns the source record number and the path of a record that a role has received. For the parts
// that a merge receives, it returns the path up to their fork.
func (w *Workload) identifyRecord(role string, r *stream.Record) (number uint64, path string, err error) {
	fork := w.forkOf[role]
	if fork == "" {
		return w.parseBody(r.Body)
	}
	body, _, _ := bytes.Cut(r.Body, []byte("\n")) // the dead letter of a merge has one part on each line
	if len(r.Parts) > 0 {
		body = r.Parts[0].Body
	}
	if number, path, err = w.parseBody(body); err != nil {
		return 0, "", err
	}
	roles := strings.Split(path, ">")
	// The fork's name has a suffix if the record is the second of two outputs for one input.
	forkIndex := slices.IndexFunc(roles, func(r string) bool { return strings.TrimSuffix(r, secondOutputSuffix) == fork })
	return number, strings.Join(roles[:forkIndex+1], ">"), nil
}

// checkParts reports an error to the history (EventParts) unless a merge has received exactly the expected parts of one
// fork, in the order of the branches. A merge with Role.Any accepts partial results, and may lack some of them.
func (h *roleHandler) checkParts(number uint64, forkPath string, parts []stream.Record) {
	if parts == nil {
		return
	}
	want, reason := h.w.partsAfterEmit(h.role.Name, h.w.forkOf[h.role.Name], number, forkPath, nil) // nil: no dead letters are known
	next := 0
	ok := h.role.Any || reason == 0
	// requiredParts leaves out the parts from optional branches, which a scenario may add or remove during the run.
	for _, p := range h.w.requiredParts(number, forkPath, parts) {
		n, path, err := h.w.parseBody(p.Body)
		i := slices.Index(want[next:], path)
		ok = ok && err == nil && n == number && i >= 0 && (i == 0 || h.role.Any)
		next += i + 1
	}
	if !ok || !h.role.Any && next < len(want) {
		bodies := make([]string, len(parts))
		for i, p := range parts {
			bodies[i] = fmt.Sprintf("%.60s", p.Body)
		}
		h.w.history.Add(check.Event{Kind: check.EventParts, Node: h.id, Record: number, Text: fmt.Sprintf("%q, want %q", bodies, want)})
	}
}

// tombstoneReason is the reason why a branch delivers no part to a merge, or 0 if it delivers. If there are several
// reasons, the highest value wins.
type tombstoneReason int

const (
	tombstoneDropped    tombstoneReason = iota + 1 // a role dropped the record
	tombstoneDeadLetter                            // the record became a dead letter
)

// mergeTombstoneReason returns the reason why a merge emits nothing for record n, or 0 if it can merge the parts. path ends
// with the merge. deadIDs holds the IDs of the dead letters that the record is known to have.
func (w *Workload) mergeTombstoneReason(merge Role, n uint64, path string, deadIDs []uint64) tombstoneReason {
	parts, reason := w.partsAfterEmit(merge.Name, w.forkOf[merge.Name], n, strings.TrimSuffix(path, ">"+merge.Name), deadIDs)
	if merge.Any && len(parts) > 0 {
		return 0
	}
	if merge.Any && reason > 0 {
		return tombstoneDeadLetter // a merge that accepts partial results, but got none, creates no dead letter of its own
	}
	return reason
}

// partsAfterEmit returns the paths of the parts that reach a merge when role emits record n with the given path. worst
// is the highest tombstoneReason among the branches that deliver nothing.
func (w *Workload) partsAfterEmit(merge, role string, n uint64, path string, deadIDs []uint64) (parts []string, worst tombstoneReason) {
	for _, to := range w.nextRoles(role, merge) {
		switch {
		case to == merge:
			parts = append(parts, path)
		case w.reachesMerge(to, merge):
			more, reason := w.partsAfterReceive(merge, w.roles[to], n, path+">"+to, deadIDs)
			parts, worst = append(parts, more...), max(worst, reason)
		}
	}
	return parts, worst
}

// partsAfterReceive returns the paths of the parts that reach a merge when role r receives record n, and the highest
// tombstoneReason among the branches that deliver nothing. r may drop the record, emit two outputs for it, or
// dead-letter it. path ends with r.
func (w *Workload) partsAfterReceive(merge string, r Role, n uint64, path string, deadIDs []uint64) (parts []string, worst tombstoneReason) {
	if r.Gather == topology.GatherParts { // r is itself a merge, nested in this branch
		if worst = w.mergeTombstoneReason(r, n, path, deadIDs); worst == tombstoneDeadLetter {
			return nil, worst
		}
	}
	// Look up what the workload plans for the record at r.
	fate := w.planFate(r, n, path)
	switch {
	case fate.Hopeless(), slices.Contains(deadIDs, deadLetterPathID(path)): // every attempt fails, or the dead letter is known
		return nil, tombstoneDeadLetter
	case fate.None: // r emits no output
		return nil, tombstoneDropped
	}
	parts, worst = w.partsAfterEmit(merge, r.Name, n, path, deadIDs)
	if fate.Pair { // r emits a second output
		more, reason := w.partsAfterEmit(merge, r.Name, n, path+secondOutputSuffix, deadIDs)
		parts, worst = append(parts, more...), max(worst, reason)
	}
	return parts, worst
}

// nextRoles returns the roles that handle the output of a role, on the way to the given merge. It uses the minimal graph,
// which lacks the optional roles that a scenario may remove. Any other merge counts as directly following its fork, as
// it does in a path. Only the given merge follows the last roles of its branches.
func (w *Workload) nextRoles(role, merge string) (roles []string) {
	for _, e := range w.minimalPipeline.Graph.Out(role) {
		if e.Port == "" && (w.forkOf[e.To] == "" || e.To == merge) { // the workload uses no ports
			roles = append(roles, e.To)
		}
	}
	for _, r := range w.pipeline.Roles {
		if w.forkOf[r.Name] == role && r.Name != merge {
			roles = append(roles, r.Name)
		}
	}
	return roles
}

// reachesMerge reports whether the output of a role reaches the merge as parts.
func (w *Workload) reachesMerge(role, merge string) bool {
	return slices.ContainsFunc(w.nextRoles(role, merge), func(to string) bool { return to == merge || w.reachesMerge(to, merge) })
}
