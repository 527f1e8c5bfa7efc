package rerun

// A release may give a key a new default, which would change the results of a file that nobody has edited. An upgrade must not
// start anything over by itself, and must not strand unfinished work. So while the stored fingerprint predates a default:
//
//   - A cluster, and a run that is unfinished, continue without that default.
//   - So does any run with results, if the default IsForNewResults.
//   - Any other run with results is rejected, and the user chooses between --update and the key for the former default.

import (
	"slices"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
)

// ChangedDefaults returns the defaults of f that the roles in old have run without, because their release lacked them. A
// fingerprint without roles is from a release that stored none.
func ChangedDefaults(f *pipefile.File, old Fingerprint) []pipefile.Default {
	return slices.DeleteFunc(slices.Clone(f.Defaults()), func(d pipefile.Default) bool {
		role, isStored := old.Roles[d.Role]
		isNew := old.Roles != nil && (!isStored || old.Pipeline != f.Pipeline.Name)
		return isNew || d.Set() <= old.Defaults || role.Keys[d.Key] == shortDigest(d.Value)
	})
}

// DefaultsToWithhold returns the IDs of the defaults of f that a cluster does not have yet. basis is its encoded fingerprint.
func DefaultsToWithhold(f *pipefile.File, basis string) []string {
	if len(f.Defaults()) == 0 {
		return nil
	}
	if old, isStored := ParseFingerprint(basis); isStored {
		return defaultIDs(ChangedDefaults(f, old))
	}
	return nil
}

func defaultIDs(defaults []pipefile.Default) (ids []string) {
	for _, d := range defaults {
		ids = append(ids, d.ID())
	}
	return ids
}

// A DefaultsVerdict says how a run in a data directory treats the defaults that its results were made without.
type DefaultsVerdict struct {
	Withheld        []string // for pipefile.File.WithoutDefaults
	Note, Rejection *Reason
}

// DecideDefaults returns the verdict on a run of f. r has the flags as the user has given them.
func DecideDefaults(f *pipefile.File, r Request, old Fingerprint, progress Progress, isUnfinished bool) DefaultsVerdict {
	changed := ChangedDefaults(f, old)
	if r.FromStart {
		return DefaultsVerdict{}
	}
	hasNoResults := (Facts{Old: old, Progress: progress}).hasNoResults()
	var kept DefaultsVerdict
	changed = slices.DeleteFunc(changed, func(d pipefile.Default) bool {
		if d.IsForNewResults && (isUnfinished || !hasNoResults) {
			kept.Withheld = append(kept.Withheld, d.ID())
		}
		return d.IsForNewResults
	})
	if len(changed) == 0 || r.Update {
		return kept
	}
	advice := r.AdviceToUpdate()
	for _, role := range f.Roles {
		if kinds.TapUpdate(role.Tap) == connector.InputStreamed { // No update can start over.
			advice = useFromStart + r.AdviceOnFlags()
		}
	}
	var change, formerKeys *Reason
	for _, d := range changed {
		if pipefile.RoleEditEffects()[d.Key] == configkey.TuningOnly && !isUnfinished { // No result depends on it.
			continue
		}
		change = andToo.join(change, hasNewDefault.with(d.Role, d.Setting()))
		if d.Value = pipefile.FormerValues[d.Key]; d.Value != "" {
			formerKeys = andToo.join(formerKeys, formerDefault.with(d.Setting(), d.Role))
		}
	}
	switch {
	case isUnfinished:
		return DefaultsVerdict{Withheld: append(defaultIDs(changed), kept.Withheld...), Note: defaultsWithheld.with(change, advice).asWarning()}
	case change == nil, hasNoResults:
		return kept
	case formerKeys != nil:
		formerKeys = keepFormerDefaults.with(formerKeys)
	}
	return DefaultsVerdict{Rejection: andAlso.join(otherDefaults.with(change, advice), formerKeys)}
}

// addsFormerValue reports whether the edit of a key from one digest in StoredRole.Keys to another only spells out its former default.
func addsFormerValue(path, before, after string) bool {
	former, exists := pipefile.FormerValues[path]
	return exists && before == "" && after == shortDigest(former)
}
