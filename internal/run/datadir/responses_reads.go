package datadir

// This file has the rules of responses.go for what a role has read. Such a fact selects no version of the role: if it has changed,
// the user decides between --keep and --forget. The exception is the arguments of a script that calls map, which the user has typed.

import (
	"maps"
	"slices"

	"weir/internal/assemble"
	"weir/internal/pipefile"
	"weir/internal/plan/rerun"
	"weir/internal/responsecache"
	"weir/internal/responsecache/readlist"
	"weir/internal/state/cachestore"
)

// loadReads reads the lists. The catalog and the modules must be loaded.
//
// Up to release 0.11.0, the catalog had the files beside a role's scripts. Up to 0.12.0, it had the data of its package. They become
// facts, because a role whose responses are all stored may never read them again.
func (r *Responses) loadReads() (err error) {
	if r.reads, err = loadReads(r.plan.File(), r.dir); err != nil {
		return err
	}
	for role, versions := range r.catalog.Roles {
		for i, v := range versions {
			modules := r.imports.Namespaces[v.Namespace]
			knowsModules := len(modules.Modules) > 0 && !modules.IsPartial
			r.reads.AddToNamespace(role, v.Namespace, readlist.OfFiles(v.Neighbors, func(name string) bool {
				return slices.Contains(v.Outputs, name) || knowsModules && pipefile.IsModuleFile(name)
			}))
			versions[i].Neighbors = nil
		}
		r.convertImpliedFiles(role, versions)
	}
	return nil
}

// convertImpliedFiles applies File.TakeImpliedFiles to the versions of a role. An older version that had other such files would then
// pass for the newest, although its responses may differ. It loses its snapshot, and so matches nothing.
func (r *Responses) convertImpliedFiles(role string, versions []cachestore.RoleVersion) {
	var ofNewest responsecache.Digests
	for i, v := range versions {
		taken, packageData := r.plan.File().TakeImpliedFiles(role, v.Snapshot, v.Outputs)
		r.reads.AddToNamespace(role, v.Namespace, packageData)
		if v.Running != nil {
			r.plan.File().TakeImpliedFiles(role, responsecache.Snapshot{Surroundings: *v.Running}, nil)
		}
		if i == 0 {
			ofNewest = taken
		} else if !maps.Equal(taken, ofNewest) {
			versions[i].Snapshot = responsecache.Snapshot{}
		}
	}
}

// changedReads returns the things that have changed since a role has read them for the responses in a namespace.
func (r *Responses) changedReads(role string, namespace cachestore.Namespace) []readlist.Key {
	recorded := r.reads.Namespaces[namespace]
	return recorded.ChangedIn(assemble.ReadSource(r.plan, role).Compare(recorded))
}

// changedArguments returns the name of a script's arguments if the responses in a namespace come from other ones.
func (r *Responses) changedArguments(role string, namespace cachestore.Namespace) (names []string) {
	for key, fact := range r.reads.Namespaces[namespace] {
		if kind, _ := key.Split(); kind == readlist.Arguments {
			if r.plan.File().ReadSource(role).Compare(readlist.Set{key: fact})[key].Digest != fact.Digest {
				names = append(names, key.String())
			}
		}
	}
	return names
}

// edits returns what keeps the responses of version v from applying to a role as it is now. outputs lists the files that it writes.
func (r *Responses) edits(role string, v cachestore.RoleVersion, now responsecache.Snapshot, outputs []string) []string {
	read := r.reads.Namespaces[v.Namespace].FileDigests()
	maps.Copy(read, r.imports.Namespaces[v.Namespace].Modules)
	edits := v.Edits(now, outputs, read)
	isNamed := func(name string) bool { return slices.Contains(edits, name) }
	return slices.Concat(edits, slices.DeleteFunc(r.editedModules(v.Namespace), isNamed), r.changedArguments(role, v.Namespace))
}

// inheritReads makes the responses of a role depend on the facts of those that will be copied to them.
func (r *Responses) inheritReads(role string) {
	for _, c := range r.copies {
		if c.role == role {
			r.reads.AddToNamespace(role, c.to, r.reads.Namespaces[c.from])
		}
	}
}

// settleReads completes the facts of a role whose responses are in namespace, and applies --keep and --forget to its list.
// changed is the result of changedReads.
func (r *Responses) settleReads(facts *rerun.RoleResponses, namespace cachestore.Namespace, changed []readlist.Key) error {
	f, keep := r.plan.File(), slices.Contains(r.options.Keep, facts.Role)
	r.inheritReads(facts.Role)
	switch {
	case facts.Forget:
		for _, v := range r.catalog.Roles[facts.Role] {
			delete(r.reads.Namespaces, v.Namespace)
		}
	case keep:
		recorded := r.reads.Namespaces[namespace]
		maps.Copy(recorded, assemble.ReadSource(r.plan, facts.Role).Compare(recorded))
		facts.AcceptsReads = len(changed) > 0
	case len(changed) > 0:
		counts, err := cachestore.CountResponses(r.dir, f.Roles[facts.Role].Remember.MaxAge, namespace)
		if err != nil {
			return err
		}
		if counts[0] > 0 {
			facts.ChangedReads = changed
		} else {
			delete(r.reads.Namespaces, namespace)
		}
	}
	r.reads.AddToNamespace(facts.Role, namespace, f.ParameterFacts(facts.Role))
	return nil
}

// beginReadLists stores the facts of each namespace, and directs the reports of the run to the current ones.
func (r *Responses) beginReadLists() error {
	if len(r.Facts) == 0 {
		return nil
	}
	return cachestore.UpdateReadLists(r.dir, func(lists *cachestore.ReadLists) {
		clear(lists.Namespaces)
		for role, versions := range r.catalog.Roles {
			for _, v := range versions {
				lists.AddToNamespace(role, v.Namespace, r.reads.Namespaces[v.Namespace])
			}
		}
		for _, facts := range r.Facts {
			role := lists.Roles[facts.Role]
			role.Namespace = r.catalog.Roles[facts.Role][0].Namespace
			role.Results.Add(lists.Namespaces[role.Namespace]) // The run may need no process.
			lists.Roles[facts.Role] = role
		}
	})
}
