package datadir

// This file has the rules of responses.go that apply only to functions, whose versions also differ in the modules that they
// have imported.

import (
	"maps"
	"slices"

	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/internal/responsecache"
	"weir/internal/state/cachestore"
)

func (r *Responses) isFunction(role string) bool { return r.plan.File().Roles[role].Function != nil }

// loadImports reads the lists, and hashes each module once. The catalog must be loaded.
func (r *Responses) loadImports() (err error) {
	if r.imports, err = cachestore.LoadImportLists(r.dir); err != nil {
		return err
	}
	listed := make(responsecache.Digests)
	for _, list := range r.imports.Namespaces {
		maps.Copy(listed, list.Modules)
	}
	r.moduleDigests, r.catalogued = r.plan.File().ModuleDigests(listed), make(map[cachestore.Namespace]bool)
	for _, versions := range r.catalog.Roles {
		for _, v := range versions {
			r.catalogued[v.Namespace] = true
			delete(v.Settings, pipefile.SettingInterpreter) // Release 0.9.0 has stored it.
		}
	}
	return nil
}

// editedModules returns the modules that have changed since they produced the responses in a namespace.
func (r *Responses) editedModules(namespace cachestore.Namespace) []string {
	return editedModules(r.imports.Namespaces[namespace].Modules, r.moduleDigests)
}

// mergeEqualVersions leaves only one of a function's versions that match now, with the responses of all. There are several if
// release 0.9.0 has seen two interpreters, or if the edit of a module is undone that the newer version has not imported.
func (r *Responses) mergeEqualVersions(role string, matches func(cachestore.RoleVersion) bool) {
	versions := r.catalog.Roles[role]
	first := slices.IndexFunc(versions, matches)
	if first < 0 {
		return
	}
	kept := slices.Clone(versions[:first+1])
	for _, v := range versions[first+1:] {
		_, isListed := r.imports.Namespaces[v.Namespace]
		if mayHaveOtherModules := !isListed && len(r.changedReads(role, v.Namespace)) > 0; mayHaveOtherModules || !matches(v) {
			kept = append(kept, v)
		} else if v.Namespace != kept[first].Namespace { // The older version usually has more responses.
			r.copies = append(r.copies, pendingCopy{role, kept[first].Namespace, v.Namespace})
			kept[first].Namespace = v.Namespace
		}
	}
	r.catalog.Roles[role] = kept
}

// namespaceOfLastEdit returns the namespace in which the last run has stored the responses of the present code, if that
// was written during the run. Otherwise the result is zero.
func (r *Responses) namespaceOfLastEdit(role string, now responsecache.Snapshot, fingerprints [][16]byte) cachestore.Namespace {
	versions := r.catalog.Roles[role]
	if len(versions) == 0 || !maps.Equal(versions[0].Named, now.Named) { // A fingerprint does not cover these.
		return cachestore.Namespace{}
	}
	for namespace, list := range r.imports.Namespaces {
		if slices.Contains(fingerprints, [16]byte(list.Fingerprint)) && len(r.editedModules(namespace)) == 0 {
			return namespace
		}
	}
	return cachestore.Namespace{}
}

// beginImportLists prepares the list of the namespace that each function will use. It must precede the pending copies.
func (r *Responses) beginImportLists() error {
	functions := slices.DeleteFunc(slices.Clone(r.Facts), func(facts rerun.RoleResponses) bool { return !r.isFunction(facts.Role) })
	if len(functions) == 0 {
		return nil
	}
	hasUnlistedResponses := make(map[string]bool)
	for _, facts := range functions {
		namespace := r.catalog.Roles[facts.Role][0].Namespace
		if _, isListed := r.imports.Namespaces[namespace]; !isListed {
			counts, err := cachestore.CountResponses(r.dir, 0, namespace)
			if err != nil {
				return err
			}
			hasUnlistedResponses[facts.Role] = counts[0] > 0
		}
	}
	return cachestore.UpdateImportLists(r.dir, func(lists *cachestore.ImportLists) {
		for namespace, list := range lists.Namespaces {
			// A namespace with a Fingerprint is not in the catalog yet, but this run may have claimed it.
			if !r.catalogued[namespace] && list.Fingerprint == (cachestore.Namespace{}) {
				delete(lists.Namespaces, namespace)
				continue
			}
			list.Fingerprint = cachestore.Namespace{}
			lists.Namespaces[namespace] = list
		}
		for _, facts := range functions {
			r.beginImportList(lists, facts, hasUnlistedResponses[facts.Role])
		}
	})
}

func (r *Responses) beginImportList(lists *cachestore.ImportLists, facts rerun.RoleResponses, hasUnlistedResponses bool) {
	f, version := r.plan.File(), r.catalog.Roles[facts.Role][0]
	list := lists.Namespaces[version.Namespace]
	list.Modules, list.Expected = withoutTemporary(list.Modules, f), nil
	if hasUnlistedResponses {
		list.NeedsLoad, list.IsPartial = true, true
	}
	for _, c := range r.copies {
		if source, isListed := lists.Namespaces[c.from]; c.role == facts.Role {
			maps.Copy(list.Modules, f.ModuleDigests(source.Modules))
			list.NeedsLoad, list.IsPartial = true, list.IsPartial || source.IsPartial || !isListed
		}
	}
	role := lists.Roles[facts.Role]
	if facts.Forget {
		list = cachestore.NamespaceImports{}
	} else if len(list.Modules) > 0 { // The run may need no process.
		role.Modules, role.NeedsLoad = maps.Clone(list.Modules), false
	}
	// Only the nodes see a script that this machine lacks, so they store its responses under their own fingerprint.
	if r.plan.RunMode().Place != plan.RemoteCluster || !f.LacksProgramFile(facts.Role) {
		role.Namespace = version.Namespace
		for _, fingerprint := range f.RunFingerprints(facts.Role) {
			role.Fingerprints = append(role.Fingerprints, fingerprint)
		}
	}
	lists.Namespaces[version.Namespace], lists.Roles[facts.Role] = list, role
}

// withoutTemporary returns the listed modules that still count, with their listed digests.
func withoutTemporary(listed responsecache.Digests, f *pipefile.File) responsecache.Digests {
	modules := f.ModuleDigests(listed)
	for name := range modules {
		modules[name] = listed[name]
	}
	return modules
}
