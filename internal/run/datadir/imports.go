package datadir

// This file compares each function with the modules that it had imported by the end of the last run.
// internal/state/cachestore/DESIGN.md has the rules.

import (
	"maps"
	"slices"

	"weir/internal/plan/rerun"
	"weir/internal/responsecache"
	"weir/internal/state/cachestore"
)

// ChangedCode names the modules of a role that were edited during a run, and that a process has then loaded.
type ChangedCode struct {
	Role  string   `json:"role"`
	Files []string `json:"files"`
}

// functionRoles returns the roles whose modules the directory lists.
func (d *Dir) functionRoles() []string {
	return slices.DeleteFunc(slices.Clone(d.plan.Roles()), func(role string) bool {
		return d.Path == "" || d.plan.File().Roles[role].Function == nil
	})
}

// loadRoleImports returns the lists that the last run has left.
func (d *Dir) loadRoleImports() (map[string]cachestore.RoleImports, error) {
	if d.Path == "" {
		return nil, nil
	}
	lists, err := cachestore.LoadImportLists(cachestore.DirPath(d.Path))
	if err != nil {
		return nil, err
	}
	return lists.Roles, nil
}

// addListedModules makes the listed modules count as scripts of their roles, in both fingerprints.
func (d *Dir) addListedModules(facts rerun.Facts) error {
	lists, err := d.loadRoleImports()
	for _, role := range d.functionRoles() {
		facts.Old.AddScripts(role, lists[role].Modules)
		facts.New.AddScripts(role, d.plan.File().ModuleDigests(lists[role].Modules))
	}
	return err
}

// beginImportLists prepares the list of each function for a run. An edit empties it, because the new code may import other
// modules. The lists of what the roles have read come first, since those of a run that was killed need its modules.
func (d *Dir) beginImportLists() error {
	lacksReads, err := d.beginReadLists()
	if err != nil {
		return err
	}
	previous, err := d.loadRoleImports()
	if err != nil || len(previous)+len(d.functionRoles()) == 0 {
		return err
	}
	f, dir, next := d.plan.File(), cachestore.DirPath(d.Path), make(map[string]cachestore.RoleImports)
	for _, role := range d.functionRoles() {
		old, isListed := previous[role]
		now, function := f.ModuleDigests(old.Modules), d.current.PlanFingerprint.Roles[role].Keys["function"]
		isEdited := len(editedModules(old.Modules, now)) > 0
		// The journal's keys cover only the role's script. Calls with side effects are not repeated after any edit.
		if (isEdited || len(old.Changed) > 0) && !f.Roles[role].NonIdempotent() {
			if err := cachestore.DeleteRoleJournal(dir, role); err != nil {
				return err
			}
		}
		list := cachestore.ImportList{NeedsLoad: slices.Contains(d.previous.Used, role)}
		if isListed && !isEdited && old.Function == function {
			list = cachestore.ImportList{Modules: now, NeedsLoad: old.NeedsLoad}
		}
		list.Expected = f.RunScriptDigests(role)
		next[role] = cachestore.RoleImports{ImportList: list, Function: function, NeedsReads: isListed && (lacksReads[role] || old.NeedsReads)}
	}
	return cachestore.UpdateImportLists(dir, func(lists *cachestore.ImportLists) { lists.Roles = next })
}

// editedModules returns the sorted names of the listed modules that have another digest now. now comes from
// File.ModuleDigests, and so lacks those that no longer count.
func editedModules(listed, now responsecache.Digests) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(listed)), func(name string) bool {
		digest, counts := now[name]
		return !counts || digest == listed[name]
	})
}

// ChangedCode returns the roles of which some process has loaded other code than the run began with.
func (d *Dir) ChangedCode() (changes []ChangedCode, _ error) {
	lists, err := d.loadRoleImports()
	for _, role := range slices.Sorted(maps.Keys(lists)) {
		if files := lists[role].Changed; len(files) > 0 {
			changes = append(changes, ChangedCode{role, files})
		}
	}
	return changes, err
}
