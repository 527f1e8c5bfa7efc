package rerun

// A file, package or variable that a role has read can change without the user's knowledge, and making the results again may cost
// money. This file has the rules in which such a change differs from another edit.

import (
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/responsecache/readlist"
)

// changedReads describes how the things that made the results of a role differ now, or returns nil.
func (v RoleVersion) changedReads(role string, now RoleVersion) *Reason {
	keys := v.Reads.ChangedIn(now.Reads)
	switch len(keys) {
	case 0:
		return nil
	case 1:
		return fileChanged.with(keys[0], role)
	}
	return filesChanged.with(FormatReads(keys), role)
}

// FormatReads lists things for a message.
func FormatReads(keys []readlist.Key) string {
	var names []string
	for _, key := range keys {
		names = append(names, key.String())
	}
	return connector.FormatNames(slices.Compact(names))
}

// onlyReadsChanged reports whether an update would resume if the roles had read what is there now. It is false if the user has
// responded to the change with --keep.
func (f Facts) onlyReadsChanged() bool {
	if slices.ContainsFunc(f.Responses, func(r RoleResponses) bool { return r.AcceptsReads }) {
		return false
	}
	findings := slices.DeleteFunc(f.findings(), func(finding Finding) bool { return finding.IsUnexpected })
	return len(findings) > 0 && !slices.ContainsFunc(findings, func(finding Finding) bool { return !finding.IsChangedRead })
}

// notesOnReads names what has changed for a run without an end, which resumes, and has no final output to warn of.
func (f Facts) notesOnReads(findings []Finding) (notes []*Reason) {
	for _, finding := range findings {
		if finding.IsChangedRead && f.Results.Plan.Endless() {
			notes = append(notes, readAppliesToNewInput.with(finding.Reason))
		}
	}
	return notes
}

// checkReads rejects any run that would reuse responses which may be stale. Whether to pay for new ones is the user's decision.
func (s StoredResponses) checkReads() *Reason {
	var roles []string
	var changed []readlist.Key
	for _, r := range s {
		if len(r.ChangedReads) > 0 {
			roles, changed = append(roles, r.Role), append(changed, r.ChangedReads...)
		}
	}
	if len(roles) == 0 {
		return nil
	}
	slices.Sort(changed)
	return responsesMayBeStale.with(FormatReads(changed), roleList(roles), strings.Join(roles, ","))
}
