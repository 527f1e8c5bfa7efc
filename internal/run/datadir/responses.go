package datadir

// This file matches the roles with `remember` against the versions in the catalog of the response cache.
// internal/state/cachestore/DESIGN.md has the rules.

import (
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"

	"weir/internal/connector"
	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/internal/responsecache"
	"weir/internal/state/cachestore"
)

// maxRoleVersions limits the catalog's versions of one role, and thus how many edits can be undone without new calls.
const maxRoleVersions = 64

// ResponseOptions holds the flags that concern stored responses.
type ResponseOptions struct {
	FromStart    bool
	Keep, Forget []string // role names
}

// Responses is the pending update of a data directory's response cache for one run.
type Responses struct {
	Facts rerun.StoredResponses

	dir     string // the directory of the store
	plan    *plan.Plan
	options ResponseOptions
	catalog cachestore.Catalog
	copies  []pendingCopy // the responses that --keep or mergeEqualVersions has yet to copy
	busyErr error         // set if a node has the store open, which prevents a run, but not weir plan

	reads         *cachestore.ReadLists
	imports       *cachestore.ImportLists
	moduleDigests responsecache.Digests         // the present digests of all modules in imports
	catalogued    map[cachestore.Namespace]bool // the namespaces that the catalog had before this run's changes
}

type pendingCopy struct {
	role     string
	from, to cachestore.Namespace
}

// InspectResponses compares the roles of p with the stored responses in the data directory at path. It changes none.
func InspectResponses(path string, p *plan.Plan, options ResponseOptions) (r *Responses, err error) {
	r = &Responses{dir: cachestore.DirPath(path), plan: p, options: options}
	roles := slices.DeleteFunc(slices.Clone(p.Roles()), func(role string) bool { return !p.CachesResponses(role) })
	if len(roles) == 0 {
		return r, nil
	}
	if r.catalog, err = cachestore.LoadCatalog(r.dir); err != nil {
		return nil, err
	}
	if err := r.loadImports(); err != nil {
		return nil, err
	}
	if err := r.loadReads(); err != nil {
		return nil, err
	}
	for _, role := range roles {
		err := r.inspectRole(role)
		if exit, ok := errors.AsType[*exitcode.Error](err); ok && exit.Code == exitcode.Busy {
			r.busyErr, r.Facts = err, append(r.Facts, rerun.RoleResponses{Role: role, Uncounted: true})
		} else if err != nil {
			return nil, err
		}
	}
	return r, nil
}

// inspectRole makes the role's current version the first in the catalog, and appends its facts.
func (r *Responses) inspectRole(role string) error {
	f := r.plan.File()
	now, fingerprints := f.RoleSnapshot(role), f.RunFingerprints(role)
	facts := rerun.RoleResponses{Role: role, Forget: slices.Contains(r.options.Forget, role)}
	if versions := r.catalog.Roles[role]; len(versions) > 0 && versions[0].Running != nil {
		// The last run was killed, so a change may be the program's or the user's. A warning is the cheaper mistake.
		facts.Suspects = recordOutputs(&versions[0], now.Surroundings)
	}
	edited, err := r.selectVersion(role, now, fingerprints)
	if err != nil {
		return err
	}
	versions := r.catalog.Roles[role]
	current := &versions[0]
	facts.Suspects = append(facts.Suspects, changedSurroundings(current.Surroundings, now)...)
	r.inheritReads(role)
	changedReads := r.changedReads(role, current.Namespace)
	if edited { // The role's other versions have written to its outputs in the meantime.
		facts.Suspects = slices.DeleteFunc(facts.Suspects, func(name string) bool { return slices.Contains(current.Outputs, name) })
	}
	facts.Announced = !edited && !r.options.FromStart
	facts.HasNewBody = edited && len(versions) > 1 && differsOnlyInBody(versions[1].Snapshot, now)
	keep := slices.Contains(r.options.Keep, role)
	// A --keep that responds to a message about changed files must not revive the responses from before an old edit.
	facts.Keep = keep && (edited || len(facts.Suspects)+len(changedReads) == 0)
	if err := r.countStale(&facts, versions); err != nil {
		return err
	}
	if err := r.settleReads(&facts, current.Namespace, changedReads); err != nil {
		return err
	}
	if keep || facts.Forget {
		facts.Suspects = nil
	}
	if facts.Forget {
		current.Outputs = nil
	}
	current.Snapshot, current.Running, current.Superseded = now, &now.Surroundings, false
	for _, fingerprint := range fingerprints {
		r.catalog.Aliases[fingerprint] = current.Namespace
	}
	r.Facts = append(r.Facts, facts)
	return nil
}

// selectVersion moves the version that matches now to the front of the role's list, or adds one. edited is false if the last
// run had the same version.
func (r *Responses) selectVersion(role string, now responsecache.Snapshot, fingerprints [][16]byte) (edited bool, _ error) {
	versions, current := r.catalog.Roles[role], cachestore.RoleVersion{Snapshot: now}
	if len(versions) > 0 {
		current.Outputs = versions[0].Outputs
	}
	matches := func(v cachestore.RoleVersion) bool {
		return len(r.edits(role, v, now, slices.Concat(v.Outputs, current.Outputs))) == 0
	}
	if r.isFunction(role) {
		r.mergeEqualVersions(role, matches)
		versions = r.catalog.Roles[role]
	}
	candidates := slices.Clone(versions)
	for _, other := range slices.Sorted(maps.Keys(r.catalog.Roles)) { // The role may have been renamed.
		candidates = append(candidates, r.catalog.Roles[other]...)
	}
	i := slices.IndexFunc(candidates, matches)
	// Responses are stored under their request, so those of another body can be shared. Without a body, the key is the line.
	otherBody := slices.IndexFunc(versions, func(v cachestore.RoleVersion) bool { return differsOnlyInBody(v.Snapshot, now) })
	ofLastEdit := r.namespaceOfLastEdit(role, now, fingerprints)
	switch _, aliased := r.catalog.Aliases[fingerprints[0]]; {
	case i == 0 && len(versions) > 0:
		return false, nil
	case i >= 0:
		current = candidates[i]
		versions = slices.DeleteFunc(versions, matches)
	case otherBody >= 0:
		current.Namespace = versions[otherBody].Namespace
	case ofLastEdit != cachestore.Namespace{}:
		current.Namespace = ofLastEdit
		r.reads.AddToNamespace(role, ofLastEdit, r.reads.Roles[role].Results)
	case aliased: // The fingerprint does not cover what has changed.
		_, _ = rand.Read(current.Namespace[:]) // never fails
	default: // Any responses under the fingerprint itself, such as those of release 0.5.0, now belong to this version.
		current.Namespace = fingerprints[0]
	}
	if i < 0 && len(versions) == 0 {
		switch newest, err := cachestore.NewestNamespace(r.dir, role); {
		case err != nil:
			return false, err
		case slices.Contains(fingerprints, [16]byte(newest)):
			current.Namespace = newest
		case newest != cachestore.Namespace{}:
			versions = []cachestore.RoleVersion{{Namespace: newest}}
		default:
			versions = r.versionsOfRemovedRole()
		}
	}
	r.catalog.Roles[role] = slices.Insert(versions[:min(len(versions), maxRoleVersions-1)], 0, current)
	return true, nil
}

// differsOnlyInBody reports whether two versions of an endpoint both have the key body, and differ in nothing else.
func differsOnlyInBody(a, b responsecache.Snapshot) bool {
	bothHaveBody := a.Settings[pipefile.SettingBody] != "" && b.Settings[pipefile.SettingBody] != ""
	return bothHaveBody && slices.Equal(a.Edits(b, nil, nil), []string{pipefile.SettingBody})
}

// versionsOfRemovedRole returns the versions of the only role that has left the pipeline, if there is exactly one. A new role
// that takes its place is probably the same one, renamed and edited.
func (r *Responses) versionsOfRemovedRole() []cachestore.RoleVersion {
	removed := slices.DeleteFunc(slices.Collect(maps.Keys(r.catalog.Roles)), func(role string) bool { return r.plan.Kind(role) != "" })
	if len(removed) != 1 {
		return nil
	}
	return slices.Clone(r.catalog.Roles[removed[0]])
}

// countStale fills in the facts that need the store, and applies --keep to the previous version: the newest one with
// responses that versions[0] lacks.
func (r *Responses) countStale(facts *rerun.RoleResponses, versions []cachestore.RoleVersion) error {
	current := &versions[0]
	isPending := func(v cachestore.RoleVersion) bool { return !v.Superseded }
	if !slices.ContainsFunc(versions[1:], isPending) && len(facts.Suspects) == 0 {
		return nil
	}
	var namespaces []cachestore.Namespace
	for _, v := range versions {
		namespaces = append(namespaces, v.Namespace)
	}
	counts, err := cachestore.CountResponses(r.dir, r.plan.File().Roles[facts.Role].Remember.MaxAge, namespaces...)
	if err != nil {
		return err
	}
	if counts[0] == 0 {
		facts.Suspects = nil
	}
	pastPrevious := false
	for i := 1; i < len(versions); i++ {
		switch v := &versions[i]; {
		case v.Superseded: // A repeated --keep must not reach further back.
			pastPrevious = true
		case pastPrevious:
			facts.Older += counts[i]
		case counts[i] > 0:
			pastPrevious, facts.Stale, v.Superseded = true, counts[i], facts.Keep
			if v.Settings != nil {
				facts.Edits = r.edits(facts.Role, *v, current.Snapshot, current.Outputs)
			}
			if facts.Keep && counts[0] == 0 && !r.isFunction(facts.Role) { // A namespace has only one list of modules.
				current.Namespace = v.Namespace
			} else if facts.Keep {
				r.copies = append(r.copies, pendingCopy{facts.Role, v.Namespace, current.Namespace})
			}
		}
	}
	return nil
}

// changedSurroundings returns the files of before that now has with other content, or no longer has.
func changedSurroundings(before responsecache.Surroundings, now responsecache.Snapshot) []string {
	return slices.DeleteFunc(before.Named.ChangedIn(now.Named), func(name string) bool {
		return before.Named[name] == "" || now.Program[name] != ""
	})
}

// recordOutputs ends the run of a version. The data files that have changed since its start count as written by the program.
// It returns those of them that existed before, and were not known as outputs.
func recordOutputs(v *cachestore.RoleVersion, now responsecache.Surroundings) (unexpected []string) {
	atStart, updated := v.Running.Named, make(responsecache.Digests)
	maps.Copy(updated, v.Named)
	for _, name := range atStart.ChangedIn(now.Named) {
		updated[name] = now.Named[name]
		if slices.Contains(v.Outputs, name) {
			continue
		}
		if v.Outputs = append(slices.Clip(v.Outputs), name); atStart[name] != "" {
			unexpected = append(unexpected, name)
		}
	}
	v.Named, v.Running = updated, nil
	return unexpected
}

// BeginRun carries out --keep and --forget, and stores the catalog. The data directory must be locked.
func (r *Responses) BeginRun() error {
	if r.busyErr != nil {
		return r.busyErr
	}
	for _, role := range r.options.Forget {
		namespaces := r.plan.File().RunFingerprints(role)
		for _, v := range r.catalog.Roles[role] {
			namespaces = append(namespaces, v.Namespace)
		}
		for _, c := range r.copies {
			if c.role == role {
				namespaces = append(namespaces, c.from)
			}
		}
		if err := cachestore.DeleteResponses(r.dir, role, namespaces...); err != nil {
			return err
		}
	}
	if err := r.beginReadLists(); err != nil {
		return err
	}
	if err := r.beginImportLists(); err != nil {
		return err
	}
	for _, c := range r.copies {
		if err := cachestore.CopyResponses(r.dir, c.from, c.to); err != nil {
			return err
		}
	}
	return r.saveCatalog()
}

// StartOver has the effect of ResponseOptions.FromStart on EndRun, for an update that has decided to start over.
func (r *Responses) StartOver() { r.options.FromStart = true }

// EndRun records which files the programs have written, and passes a warning about unexpected ones to notify. complete means
// that the run has reached the end of its input.
func (r *Responses) EndRun(complete bool, notify func(string)) error {
	for _, facts := range r.Facts {
		versions := r.catalog.Roles[facts.Role]
		if names := recordOutputs(&versions[0], r.plan.File().RoleSurroundings(facts.Role)); len(names) > 0 {
			notify(fmt.Sprintf("%s changed during the run, and now counts as output of role %s; if its responses depend on that, add --forget %[2]s",
				connector.FormatNames(names), facts.Role))
		}
		for i := 1; i < len(versions) && complete && r.options.FromStart; i++ {
			versions[i].Superseded = true
		}
	}
	return r.saveCatalog()
}

func (r *Responses) saveCatalog() error {
	if len(r.Facts) == 0 {
		return nil
	}
	return r.catalog.Save(r.dir)
}
