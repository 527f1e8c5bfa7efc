package rerun

import (
	"slices"

	"weir/internal/connector"
	"weir/internal/pipefile"
	"weir/internal/responsecache/readlist"
)

// StoredResponses holds the facts about the response cache of each role with `remember`.
type StoredResponses []RoleResponses

// RoleResponses describes how the stored responses of a role relate to its current command and files.
type RoleResponses struct {
	Role string
	// Stale counts the responses of the role's previous version that the current one lacks. Edits names the settings and files
	// in which the two differ, and is empty if that is unknown.
	Stale int
	Edits []string
	// HasNewBody is set if only the key body has changed since the last run. The responses to unchanged requests still apply.
	HasNewBody bool
	// Older counts the responses that only still earlier versions have.
	Older int
	// ChangedReads has the things that the role has read for its stored responses, and that have changed since. It is empty if a flag
	// says what to do. AcceptsReads is set if that flag is --keep.
	ChangedReads []readlist.Key
	AcceptsReads bool
	// Suspects names the changed files in the role's command that it has also written, and so may or may not depend on.
	Suspects []string
	// Uncounted is set if the role has changed, but a run or a cluster has the store open. The other facts are then unknown.
	Uncounted bool
	// Announced is set if an earlier run has reported Stale and Older, and this one reads only new input.
	Announced bool
	// Keep is set if --keep applies to the Stale responses, and Forget if --forget names the role.
	Keep, Forget bool
}

// Notes returns what the user must know about stored responses before any call is made.
func (s StoredResponses) Notes() (notes []*Reason) {
	for _, r := range s {
		if !r.Forget {
			notes = append(notes, r.notes()...)
		}
	}
	return notes
}

// HasSuspects reports whether some role reuses responses that may depend on a changed file.
func (s StoredResponses) HasSuspects() bool {
	return slices.ContainsFunc(s, func(r RoleResponses) bool { return len(r.Suspects) > 0 })
}

// RepeatsCalls reports whether a role with `remember` would make calls for lines that have had a response.
func (s StoredResponses) RepeatsCalls(role string) bool {
	return slices.ContainsFunc(s, func(r RoleResponses) bool {
		return r.Role == role && (r.Forget || r.Older > 0 || r.Stale > 0 && !r.Keep)
	})
}

func (r RoleResponses) notes() (notes []*Reason) {
	add := func(note *Reason) { notes = append(notes, note) }
	edits := "its settings or files"
	if len(r.Edits) > 0 {
		edits = connector.FormatNames(r.Edits)
	}
	switch {
	case r.Uncounted:
		add(responsesUncounted.with(r.Role))
	case r.Stale == 0 && r.HasNewBody:
		add(bodyChanged.with(r.Role))
	case r.Stale == 0:
	case r.Keep && slices.Contains(r.Edits, pipefile.SettingBody):
		add(keptExceptBody.with(r.Role, plural(r.Stale, "stored response")))
	case r.Keep:
		add(responsesKept.with(r.Role, plural(r.Stale, "stored response"), edits))
	case !r.Announced:
		add(responsesStale.with(r.Role, countStaleResponses(r.Stale), edits))
	}
	if r.Older > 0 && !r.Announced {
		add(responsesOlder.with(r.Role, countStaleResponses(r.Older)))
	}
	if len(r.Suspects) > 0 {
		add(responsesSuspect.with(r.Role, connector.FormatNames(r.Suspects)).asWarning())
	}
	return notes
}
