package docmerge

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"

	"weir/internal/record/docbuffer"
	"weir/stream"
)

// decodeValue decodes valid JSON, without its types. Numbers keep their text, so that none is rounded.
func decodeValue(text string) (value any) {
	d := json.NewDecoder(bytes.NewReader(docbuffer.StripTypes([]byte(text))))
	d.UseNumber()
	_ = d.Decode(&value) // the text is valid
	return value
}

// mergeBranch is the JSON object that one branch of a fork delivers to a merge, with what is known about its changes.
//
// A role with the setting `output: merge` adds its response to the document. It describes these changes in an
// annotation, a few bytes of metadata that travel with the record. A role with `output: replace` replaces the document,
// and attaches no annotation.
//
// A changeSet sums up the annotations of consecutive roles. Its base is the document that the first of them received.
// It records which fields of the base were overwritten, and hashes of their old values. Added fields follow those of the
// base, so they have the indexes from baseFields on. The hash baseBodyHash identifies the base, and is 0 if that is
// unknown.
type mergeBranch struct {
	jsonObject
	changeSet      // the changes since the last role that left no annotation
	role           string
	hasFullHistory bool   // changeSet covers the entire path from the fork's document
	isOverwritten  []bool // indexed like members
}

// objectMerge combines the JSON objects from the branches of a fork, so that the result has every field that any branch
// changed or added.
//
// The difficulty is that the merge does not receive the document that the fork sent. When two branches have different
// values for a field, it must infer from the annotations which of them is the original. If that evidence is
// insufficient, the merge fails instead of guessing. DESIGN.md has the rules.
type objectMerge struct {
	branches  []mergeBranch
	annotated bool // some part has an annotation
	// forkEvidence collects the hashes that certainly describe the document that the fork sent.
	forkEvidence changeSet
	// weakEvidence collects the old values from all annotations. Such a value may have come from a role with
	// `output: replace`, and not from the fork.
	weakEvidence changeSet
}

// newObjectMerge parses the parts, and their annotations if annotator is not nil. Package stream calls annotations notes.
// If no part has an annotation, no role has added a response to the document, and every field of every part counts as a
// change.
func newObjectMerge(parts []stream.Record, annotator stream.Annotator) (*objectMerge, error) {
	om := &objectMerge{branches: make([]mergeBranch, len(parts))}
	annotations, followsFork := make([][][]byte, len(parts)), make([]bool, len(parts))
	for i := range parts {
		o, err := parseMergeInput(&parts[i])
		if err != nil {
			return nil, err
		}
		om.branches[i] = mergeBranch{jsonObject: o, role: parts[i].From}
		if annotator != nil {
			// followsFork means that the fork sent its document directly to the role that made the first annotation or, if
			// there is none, directly to the merge.
			annotations[i], followsFork[i] = annotator.Notes(i)
			om.annotated = om.annotated || annotations[i] != nil
		}
	}
	if !om.annotated {
		return om, nil
	}
	// A part's history has one changeSet for each unbroken run of annotating roles, oldest first.
	histories := make([][]changeSet, len(parts))
	for i := range parts {
		if histories[i] = changeHistory(annotations[i], parts[i].Body); followsFork[i] && histories[i][0].baseBodyHash != 0 {
			om.forkEvidence.baseBodyHash = histories[i][0].baseBodyHash
		}
	}
	if first := histories[0][0].baseBodyHash; !slices.ContainsFunc(histories, func(h []changeSet) bool { return h[0].baseBodyHash != first }) {
		om.forkEvidence.baseBodyHash = first // a document that all branches started from can be treated as the fork's
	}
	for i, h := range histories {
		b, fromFork := &om.branches[i], h[0].baseBodyHash != 0 && h[0].baseBodyHash == om.forkEvidence.baseBodyHash
		b.changeSet, b.hasFullHistory = h[len(h)-1], fromFork && len(h) == 1
		if b.isOverwritten = b.overwrittenMask(len(b.members)); fromFork {
			om.forkEvidence.addOldValues(h[0])
		}
		if fromFork && h[0].baseFieldHashes != nil {
			om.forkEvidence.baseFieldHashes = h[0].baseFieldHashes
		}
		for _, c := range h {
			om.weakEvidence.addOldValues(c)
		}
	}
	return om, nil
}

// fieldValue is one branch's value for a field.
type fieldValue struct {
	*jsonMember
	branch *mergeBranch
	index  int
}

// isUnchanged reports whether the field certainly has the value that the fork sent.
func (c fieldValue) isUnchanged() bool {
	return c.branch.hasFullHistory && !c.isAdded() && !c.branch.isOverwritten[c.index]
}

// isAdded reports whether the field is certainly absent from the fork's document.
func (c fieldValue) isAdded() bool { return c.branch.hasFullHistory && c.index >= c.branch.baseFields }

// isFromResponse reports whether a role with `output: merge` set the field to this value.
func (c fieldValue) isFromResponse() bool {
	return c.branch.baseBodyHash != 0 && (c.index >= c.branch.baseFields || c.branch.isOverwritten[c.index])
}

// valuesDiffer reports whether values has more than one distinct JSON value.
func valuesDiffer(values []fieldValue) bool {
	return slices.ContainsFunc(values, func(c fieldValue) bool {
		return c.value != values[0].value && canonicalJSON(c.value) != canonicalJSON(values[0].value)
	})
}

// merge returns the object with the changes of all branches. leadingFields come first, and the other fields follow in
// order of first appearance. If two branches changed a field to different values, the later one wins, or the merge
// fails if failOnConflict is set.
func (om *objectMerge) merge(leadingFields []jsonMember, failOnConflict bool) (jsonObject, error) {
	var merged jsonObject
	for _, m := range leadingFields {
		merged.put(m)
	}
	valuesByField := make([][]fieldValue, len(leadingFields))
	for i := range om.branches {
		b := &om.branches[i]
		for index := range b.members {
			m := &b.members[index]
			pos := merged.put(*m)
			if pos == len(valuesByField) {
				valuesByField = append(valuesByField, nil)
			}
			valuesByField[pos] = append(valuesByField[pos], fieldValue{m, b, index})
		}
	}
	for pos, values := range valuesByField {
		if !slices.ContainsFunc(values, func(c fieldValue) bool { return c.value != values[0].value }) {
			continue
		}
		changed, err := om.changedValues(values)
		for i := 1; failOnConflict && err == nil && i < len(changed); i++ {
			if a, b := changed[i-1], changed[i]; a.value != b.value && !reflect.DeepEqual(decodeValue(a.value), decodeValue(b.value)) {
				err = fmt.Errorf("roles %s and %s gave two values of %s: %.80s and %.80s", a.branch.role, b.branch.role, b.rawName,
					docbuffer.HideReferences([]byte(a.value)), docbuffer.HideReferences([]byte(b.value)))
			}
		}
		if err != nil {
			return merged, err
		}
		merged.members[pos] = *changed[len(changed)-1].jsonMember
	}
	return merged, nil
}

// changedValues returns the values of a field that differ from the value that the fork sent. If none differs, it
// returns one of the others. The cases below go from the strongest evidence to the weakest.
func (om *objectMerge) changedValues(values []fieldValue) ([]fieldValue, error) {
	var isOriginal func(fieldValue) bool
	unchanged := slices.IndexFunc(values, fieldValue.isUnchanged)
	oldHash, hasOldHash := om.forkEvidence.oldValueHashes[values[0].nameHash()]
	switch {
	case unchanged >= 0:
		original := canonicalJSON(values[unchanged].value)
		isOriginal = func(c fieldValue) bool { return c.isUnchanged() || canonicalJSON(c.value) == original }
	case !om.annotated, slices.ContainsFunc(values, fieldValue.isAdded):
		return values, nil
	// An annotation has supplied a hash of the name and value of every field that the fork sent.
	case om.forkEvidence.baseFieldHashes != nil:
		isOriginal = func(c fieldValue) bool { return slices.Contains(om.forkEvidence.baseFieldHashes, c.hash()) }
	// A branch with a full history lacks the field, so the fork sent no such field.
	case om.firstFullHistoryBranch() != nil &&
		!slices.ContainsFunc(values, func(c fieldValue) bool { return c.branch.hasFullHistory }):
		return values, nil
	// A role has overwritten the field, and recorded the hash of the value that the fork sent.
	case hasOldHash:
		isOriginal = func(c fieldValue) bool { return c.valueHash() == oldHash }
	default:
		oldHash, hasOldHash = om.weakEvidence.oldValueHashes[values[0].nameHash()]
		isOriginal = func(c fieldValue) bool { return hasOldHash && c.valueHash() == oldHash }
		// Of several values that may be changes, the last would win. That is safe only if a response certainly set it.
		if candidates := slices.DeleteFunc(slices.Clone(values), isOriginal); valuesDiffer(candidates) && !candidates[len(candidates)-1].isFromResponse() {
			return nil, fmt.Errorf("the branches gave several values of %s, and weir cannot tell whether that of role %s is a change: "+
				"add an edge from the fork to the merge", values[0].rawName, candidates[len(candidates)-1].branch.role)
		}
	}
	if changed := slices.DeleteFunc(slices.Clone(values), isOriginal); len(changed) > 0 {
		return changed, nil
	}
	last := len(values) - 1
	// All values equal the original. Prefer one that a branch may have rewritten, since its JSON text may differ.
	for last > 0 && values[last].isUnchanged() {
		last--
	}
	return values[last : last+1], nil
}

// firstFullHistoryBranch returns a branch whose changes are known all the way from the fork's document, or nil.
func (om *objectMerge) firstFullHistoryBranch() *mergeBranch {
	if i := slices.IndexFunc(om.branches, func(b mergeBranch) bool { return b.hasFullHistory }); i >= 0 {
		return &om.branches[i]
	}
	return nil
}

// mergeNested is like merge, for a fork that lies within a branch of another fork. It also returns the changes since
// the inner fork, which the outer merge needs.
func (om *objectMerge) mergeNested(failOnConflict bool) (jsonObject, changeSet, error) {
	b := om.firstFullHistoryBranch()
	if b == nil {
		merged, err := om.merge(nil, failOnConflict)
		return merged, changeSet{oldValueHashes: om.weakEvidence.oldValueHashes}, err
	}
	base := b.members[:min(b.baseFields, len(b.members))]
	merged, err := om.merge(base, failOnConflict)
	c := diffMembers(base, merged.members)
	om.forkEvidence.addOldValues(c)
	return merged, changeSet{
		baseBodyHash: b.baseBodyHash, baseFields: len(base),
		overwritten:    append(c.overwritten, b.overwritten...),
		oldValueHashes: om.forkEvidence.oldValueHashes, baseFieldHashes: om.forkEvidence.baseFieldHashes,
	}, err
}
