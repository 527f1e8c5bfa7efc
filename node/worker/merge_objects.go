package worker

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"weir/stream"
)

// decodeValue decodes valid JSON. Numbers keep their text, so that none is rounded.
func decodeValue(text string) (value any) {
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	_ = d.Decode(&value) // the text is valid
	return value
}

// mergeBranch is the JSON object that one branch of a fork delivers to a merge, with what is known about its changes.
type mergeBranch struct {
	jsonObject
	changeSet     // the changes since the last role that left no annotation
	role          string
	traced        bool   // changeSet covers the entire path from the fork's document
	isOverwritten []bool // indexed like members
}

// objectMerge combines the JSON objects from the branches of a fork, so that the result has every field that any branch
// changed or added.
//
// The difficulty is that the merge does not receive the document that the fork sent. When two branches have different
// values for a field, it must infer which of them is the original. The evidence is the annotations that roles with
// output: merge attach to a record (see changeSet). If that evidence is insufficient, the merge fails instead of
// guessing. DESIGN.md has the rules.
type objectMerge struct {
	branches  []mergeBranch
	annotated bool      // some part has an annotation
	original  changeSet // what is certain about the fork's document: fromHash, baseHashes and oldValues
	observed  changeSet // old values from all branches, which a program with output: replace may have produced
}

// newObjectMerge parses the parts, and their annotations if noter is not nil. If no part has an annotation, no role has
// merged a response into the document, and every field of every part counts as a change.
func newObjectMerge(parts []stream.Record, noter stream.Noter) (*objectMerge, error) {
	om := &objectMerge{branches: make([]mergeBranch, len(parts))}
	annotations, direct := make([][][]byte, len(parts)), make([]bool, len(parts))
	for i := range parts {
		o, err := parsePartObject(&parts[i])
		if err != nil {
			return nil, err
		}
		om.branches[i] = mergeBranch{jsonObject: o, role: parts[i].From}
		if noter != nil {
			annotations[i], direct[i] = noter.Notes(i)
			om.annotated = om.annotated || annotations[i] != nil
		}
	}
	if !om.annotated {
		return om, nil
	}
	histories := make([][]changeSet, len(parts))
	for i := range parts {
		if histories[i] = changeHistory(annotations[i], parts[i].Body); direct[i] && histories[i][0].fromHash != 0 {
			om.original.fromHash = histories[i][0].fromHash
		}
	}
	if first := histories[0][0].fromHash; !slices.ContainsFunc(histories, func(h []changeSet) bool { return h[0].fromHash != first }) {
		om.original.fromHash = first // a document that all branches started from can be treated as the fork's
	}
	for i, h := range histories {
		b, fromFork := &om.branches[i], h[0].fromHash != 0 && h[0].fromHash == om.original.fromHash
		b.changeSet, b.traced = h[len(h)-1], fromFork && len(h) == 1
		if b.isOverwritten = b.overwrittenMask(len(b.members)); fromFork {
			om.original.addOldValues(h[0])
		}
		if fromFork && h[0].baseHashes != nil {
			om.original.baseHashes = h[0].baseHashes
		}
		for _, c := range h {
			om.observed.addOldValues(c)
		}
	}
	return om, nil
}

// candidate is one branch's value for a field.
type candidate struct {
	*jsonMember
	branch *mergeBranch
	index  int
}

// isUnchanged reports whether the field certainly has the value that the fork sent.
func (c candidate) isUnchanged() bool {
	return c.branch.traced && !c.isAdded() && !c.branch.isOverwritten[c.index]
}

// isAdded reports whether the field is certainly absent from the fork's document.
func (c candidate) isAdded() bool { return c.branch.traced && c.index >= c.branch.baseFields }

// isFromResponse reports whether a role with output: merge set the field to this value.
func (c candidate) isFromResponse() bool {
	return c.branch.fromHash != 0 && (c.index >= c.branch.baseFields || c.branch.isOverwritten[c.index])
}

// valuesDiffer reports whether the candidates have more than one distinct value.
func valuesDiffer(candidates []candidate) bool {
	return slices.ContainsFunc(candidates, func(c candidate) bool {
		return c.value != candidates[0].value && canonicalJSON(c.value) != canonicalJSON(candidates[0].value)
	})
}

// merge returns the object with the changes of all branches. The fields in leading come first, and the others follow in
// order of first appearance. If two branches changed a field to different values, the later one wins, or the merge
// fails if failOnConflict is set.
func (om *objectMerge) merge(leading []jsonMember, failOnConflict bool) (jsonObject, error) {
	var merged jsonObject
	for _, m := range leading {
		merged.put(m)
	}
	candidates := make([][]candidate, len(leading))
	for i := range om.branches {
		b := &om.branches[i]
		for index := range b.members {
			m := &b.members[index]
			pos := merged.put(*m)
			if pos == len(candidates) {
				candidates = append(candidates, nil)
			}
			candidates[pos] = append(candidates[pos], candidate{m, b, index})
		}
	}
	for pos, all := range candidates {
		if !slices.ContainsFunc(all, func(c candidate) bool { return c.value != all[0].value }) {
			continue
		}
		changed, err := om.changedCandidates(all)
		for i := 1; failOnConflict && err == nil && i < len(changed); i++ {
			if a, b := changed[i-1], changed[i]; a.value != b.value && !reflect.DeepEqual(decodeValue(a.value), decodeValue(b.value)) {
				err = fmt.Errorf("roles %s and %s gave two values of %s: %.80s and %.80s", a.branch.role, b.branch.role, b.name, a.value, b.value)
			}
		}
		if err != nil {
			return merged, err
		}
		merged.members[pos] = *changed[len(changed)-1].jsonMember
	}
	return merged, nil
}

// changedCandidates returns the candidates for a field that differ from the value that the fork sent. If none differs,
// it returns one of the others. The cases below go from the strongest evidence to the weakest.
func (om *objectMerge) changedCandidates(all []candidate) ([]candidate, error) {
	var isOriginal func(candidate) bool
	unchanged := slices.IndexFunc(all, candidate.isUnchanged)
	old, known := om.original.oldValues[all[0].nameHash()]
	switch {
	case unchanged >= 0:
		original := canonicalJSON(all[unchanged].value)
		isOriginal = func(c candidate) bool { return c.isUnchanged() || canonicalJSON(c.value) == original }
	case !om.annotated, slices.ContainsFunc(all, candidate.isAdded):
		return all, nil
	case om.original.baseHashes != nil:
		isOriginal = func(c candidate) bool { return slices.Contains(om.original.baseHashes, c.hash()) }
	case om.firstTracedBranch() != nil && !slices.ContainsFunc(all, func(c candidate) bool { return c.branch.traced }): // the fork sent no such field
		return all, nil
	case known:
		isOriginal = func(c candidate) bool { return c.valueHash() == old }
	default:
		old, known = om.observed.oldValues[all[0].nameHash()]
		isOriginal = func(c candidate) bool { return known && c.valueHash() == old }
		if rest := slices.DeleteFunc(slices.Clone(all), isOriginal); valuesDiffer(rest) && !rest[len(rest)-1].isFromResponse() {
			return nil, fmt.Errorf("the branches gave several values of %s, and nothing tells whether that of role %s is a change: "+
				"let the fork lead to the merge too", all[0].name, rest[len(rest)-1].branch.role)
		}
	}
	if changed := slices.DeleteFunc(slices.Clone(all), isOriginal); len(changed) > 0 {
		return changed, nil
	}
	last := len(all) - 1
	for last > 0 && all[last].isUnchanged() { // a different encoding of the value counts as a change if there is no other
		last--
	}
	return all[last : last+1], nil
}

// firstTracedBranch returns a branch whose changes are known all the way from the fork's document, or nil.
func (om *objectMerge) firstTracedBranch() *mergeBranch {
	if i := slices.IndexFunc(om.branches, func(b mergeBranch) bool { return b.traced }); i >= 0 {
		return &om.branches[i]
	}
	return nil
}

// mergeNested is like merge, for a fork that lies within a branch of another fork. It also returns the changes since
// the inner fork, which the outer merge needs.
func (om *objectMerge) mergeNested(failOnConflict bool) (jsonObject, changeSet, error) {
	b := om.firstTracedBranch()
	if b == nil {
		merged, err := om.merge(nil, failOnConflict)
		return merged, changeSet{oldValues: om.observed.oldValues}, err
	}
	base := b.members[:min(b.baseFields, len(b.members))]
	merged, err := om.merge(base, failOnConflict)
	c := diffMembers(base, merged.members)
	om.original.addOldValues(c)
	return merged, changeSet{
		fromHash: b.fromHash, baseFields: len(base), overwritten: append(c.overwritten, b.overwritten...), oldValues: om.original.oldValues, baseHashes: om.original.baseHashes,
	}, err
}
