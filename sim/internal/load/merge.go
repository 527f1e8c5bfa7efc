package load

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"weir/sim/internal/check"
	"weir/stream"
	"weir/topology"
)

// This file predicts and checks what merges receive in the simulated workload. A fork copies a record to several
// branches, and a merge joins the results of the branches, which are called parts. Workload.forkOf maps each merge to
// the role that is its fork. Prediction is possible because the seed determines what each role does with each record.
//
// The body of each record contains the number of its source record and a path, which lists the roles that the record has
// passed, separated by ">". A merge removes the branches from the path: if the fork "source" sends a record through "a"
// and "b" to the merge "join", the output has the path "source>join". The path thus does not depend on which branches
// there are.
//
// Several functions take deadIDs, which identifies the dead letters that the run has actually produced for the record.
// With nil, the prediction considers only the failures that the seed determines.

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
	// A role may emit two outputs for one input. In the path of the second, its name has a suffix, as in "source+".
	forkIndex := slices.IndexFunc(roles, func(r string) bool { return strings.TrimSuffix(r, secondOutputSuffix) == fork })
	return number, strings.Join(roles[:forkIndex+1], ">"), nil
}

// checkParts reports an error to the history (EventParts) unless a merge has received exactly the expected parts of one
// fork, in the order of the branches. If the role has the flag Any, it merges whichever parts arrive, and may lack some.
func (h *roleHandler) checkParts(number uint64, forkPath string, parts []stream.Record) {
	if parts == nil {
		return
	}
	want, reason := h.w.partsAfterEmit(h.role.Name, h.w.forkOf[h.role.Name], number, forkPath, nil)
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

// A branch that has no part for a record sends the merge a tombstone instead. tombstoneReason says why, and is 0 if the
// branch delivers its part. If there are several reasons, the highest value wins.
type tombstoneReason int

const (
	tombstoneDropped    tombstoneReason = iota + 1 // a role dropped the record
	tombstoneDeadLetter                            // the record became a dead letter
)

// mergeTombstoneReason returns the reason why a merge emits nothing for record n, or 0 if it can merge the parts. path ends
// with the merge.
func (w *Workload) mergeTombstoneReason(merge Role, n uint64, path string, deadIDs []uint64) tombstoneReason {
	parts, reason := w.partsAfterEmit(merge.Name, w.forkOf[merge.Name], n, strings.TrimSuffix(path, ">"+merge.Name), deadIDs)
	if merge.Any && len(parts) > 0 {
		return 0
	}
	if merge.Any && reason > 0 {
		// The merge would accept any part, but got none. Callers take tombstoneDropped to mean that the merge creates a dead
		// letter of its own. This kind of merge never does, so return the other reason.
		return tombstoneDeadLetter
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
	if r.Assembly == topology.AssemblyParts { // r is itself a merge, nested in this branch
		if worst = w.mergeTombstoneReason(r, n, path, deadIDs); worst == tombstoneDeadLetter {
			return nil, worst
		}
	}
	// planFate returns what the seed has determined that r does with this record.
	behavior := w.planFate(r, n, path)
	switch {
	case behavior.Hopeless(), slices.Contains(deadIDs, deadLetterPathID(path)): // all attempts fail, or r did produce a dead letter
		return nil, tombstoneDeadLetter
	case behavior.None: // r emits no output
		return nil, tombstoneDropped
	}
	parts, worst = w.partsAfterEmit(merge, r.Name, n, path, deadIDs)
	if behavior.Pair { // r emits a second output
		more, reason := w.partsAfterEmit(merge, r.Name, n, path+secondOutputSuffix, deadIDs)
		parts, worst = append(parts, more...), max(worst, reason)
	}
	return parts, worst
}

// nextRoles returns the roles that follow a role in a record's path, on the way to the given merge. It uses the minimal
// graph, which lacks the optional roles that a scenario may remove.
//
// Paths omit the branches of any other merge. So such a merge is returned as a successor of its fork, and not of the last
// roles of its branches.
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
