package rerun

// This file compares the recorded version of a role with the present one. Package roleversion says what counts.

import (
	"cmp"
	"maps"
	"slices"

	"weir/internal/pipefile"
	"weir/internal/pipefile/roleversion"
	"weir/internal/plan"
	"weir/internal/responsecache"
	"weir/internal/responsecache/readlist"
)

// cursorKey is no edit when it is added, because it may only name the key by which the table was read before. The tap checks that.
const cursorKey = "tap.postgres.cursor"

// withoutTriedCursors returns f.Old without the cursors that were added since the results were begun. The tap may have rejected
// one, and the next must be judged like the first.
func (f Facts) withoutTriedCursors() Fingerprint {
	old := f.Old
	old.Roles = maps.Clone(old.Roles)
	for name, role := range old.Roles {
		if f.Results != nil && f.Results.Recorded != nil && f.Results.Recorded.Roles[name].Settings[cursorKey] == "" {
			role.Keys = maps.Clone(role.Keys)
			delete(role.Keys, cursorKey)
			old.Roles[name] = role
		}
	}
	return old
}

// edit describes the first difference between v and now, or returns nil.
func (v RoleVersion) edit(role string, now RoleVersion) *Reason {
	return cmp.Or(v.editOfCode(role, now), v.changedReads(role, now))
}

// editOfCode is edit without what the role has read.
func (v RoleVersion) editOfCode(role string, now RoleVersion) *Reason {
	isNoEdit := func(key string) bool {
		return v.Settings[key] == "" && (key == cursorKey || slices.Contains(now.formerKeys, key))
	}
	if keys := slices.DeleteFunc(v.Settings.ChangedIn(now.Settings), isNoEdit); len(keys) > 0 {
		return hasOtherKey.with(role, keys[len(keys)-1]) // the most specific of nested keys
	}
	// A file that the role was taken to write counts again once `files` lists it.
	isOutput := func(name string) bool { return slices.Contains(v.Outputs, name) && now.Program[name] == "" }
	files := slices.DeleteFunc(v.Edits(now.Snapshot, v.Outputs, nil), isOutput)
	changed := v.Modules.ChangedIn(now.Modules)
	var addedOrRemoved *Reason
	for _, name := range slices.Backward(files) {
		switch before, after := v.fileDigest(name), now.fileDigest(name); {
		case before == after && !slices.Contains(v.Outputs, name): // The file only counts for another reason now.
		case before == "" || before == after:
			addedOrRemoved = fileIsNew.with(name, role)
		case after == "":
			addedOrRemoved = fileIsGone.with(name, role)
		default:
			changed = slices.Insert(changed, 0, name)
		}
	}
	if len(changed) > 0 {
		return fileChanged.with(changed[0], role)
	}
	return addedOrRemoved
}

// EditDuringRun returns the finding that some process of a run has loaded another version of a module.
func EditDuringRun(role, module string) Finding {
	finding := newFinding(changedDuringRun, module, role)
	finding.EditedRole = role
	return finding
}

func (v RoleVersion) fileDigest(name string) string {
	return cmp.Or(v.Program[name], v.Named[name], v.Modules[name], v.Reads[readlist.KeyOf(readlist.File, name)].Digest)
}

// convertMentionedFiles takes the files that an earlier release has found by their names for files that the role has read, until
// a start over shows which those are. now is the present version.
func (v *RoleVersion) convertMentionedFiles(now RoleVersion) {
	files := make(responsecache.Digests)
	maps.Copy(files, v.Neighbors)
	for name, digest := range v.Named {
		if pipefile.IsSourceFile(name) && now.Named[name] == "" {
			files[name] = digest
			delete(v.Named, name)
		}
	}
	v.Reads, v.Neighbors = readlist.OfFiles(files, func(name string) bool { return slices.Contains(v.Outputs, name) }), nil
}

// AdoptPresentRule converts the versions that an earlier release has recorded, so that upgrading weir is no edit. It reads the
// files by that release's rule. Each digest on which the rules disagree gets its present value if the earlier rule finds it
// unchanged. Otherwise it stays, and is converted if the edit is undone.
func (p *Provenance) AdoptPresentRule(current *plan.Plan, now map[string]RoleVersion) {
	for role, v := range p.Roles {
		present, exists := now[role]
		if !exists || v.Rule >= roleversion.PresentRule {
			continue
		}
		former := versionOf(current, current.File().Pipeline.Index(), role, v.Rule)
		v.Rule = present.Rule
		if former.Rule < roleversion.RuleOf012 {
			v.convertMentionedFiles(present)
		}
		_, packageData := current.File().TakeImpliedFiles(role, v.Snapshot, v.Outputs)
		v.Reads.Add(packageData)
		current.File().TakeImpliedFiles(role, former.Snapshot, nil)
		convert := func(recorded, before, after responsecache.Digests) responsecache.Digests {
			converted := make(responsecache.Digests)
			maps.Copy(converted, recorded)
			for _, name := range before.ChangedIn(after) {
				if recorded[name] == before[name] {
					converted[name] = after[name]
				} else if recorded[name] != after[name] {
					v.Rule = former.Rule
				}
			}
			return converted
		}
		v.Program, v.Named = convert(v.Program, former.Program, present.Program), convert(v.Named, former.Named, present.Named)
		v.Outputs = slices.DeleteFunc(slices.Clone(v.Outputs), func(name string) bool {
			return present.Program[name] != "" && former.Rule == roleversion.RuleOf010
		})
		for _, name := range p.Roles[role].Outputs { // Release 0.10.0 ignored these even if `files` listed them.
			if !slices.Contains(v.Outputs, name) {
				v.Program[name] = present.Program[name]
			}
		}
		p.Roles[role] = v
	}
}
