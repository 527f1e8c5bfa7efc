package rerun

// weir does not guess which other files a program reads. Instead, an update names the files that have changed and do not count:
//
//  1. Each run scans the folder when it ends, so that what it has written itself is no change.
//  2. The next run scans again, and adds the differences to Uncounted.Changed.
//  3. An update warns of those and forgets them, unless it computes everything again. A plain run passes them on.

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/pipefile"
	"weir/internal/plan"
)

const (
	// maxUncountedFiles limits Uncounted.Changed, which plain runs could otherwise add to forever.
	maxUncountedFiles = 1000
	// maxNamedUncountedFiles limits the names in a warning. It is high, because any one of them may be the one that matters.
	maxNamedUncountedFiles = 20
)

// Uncounted is what a Provenance has about the files that are part of no role's version.
type Uncounted struct {
	Scan pipefile.FolderScan `json:"scan,omitzero"`
	// Changed lists the files that no update has warned of yet, relative to the pipeline's directory.
	Changed []string `json:"changed,omitempty"`
	// WarnedOfUnread is set once an update has said that the scan was cut short.
	WarnedOfUnread bool `json:"warned_of_unread,omitempty"`
}

// FindUncounted sets r.Uncounted. It scans the folder, and needs the recorded and the present versions with their modules.
func (r *ResultFacts) FindUncounted() {
	r.Uncounted = Uncounted{Scan: r.Plan.File().ScanFolder()}
	if r.Recorded == nil {
		return
	}
	before := r.Recorded.Uncounted
	names := configkey.SortedUnique(slices.Concat(before.Changed, r.Plan.File().ChangedFiles(before.Scan, r.Uncounted.Scan)))
	versions := slices.AppendSeq(slices.Collect(maps.Values(r.Versions)), maps.Values(r.Recorded.Roles))
	names = slices.DeleteFunc(names, func(name string) bool {
		return slices.ContainsFunc(versions, func(v RoleVersion) bool { return v.counts(name) })
	})
	r.Uncounted.Changed, r.Uncounted.WarnedOfUnread = names[:min(len(names), maxUncountedFiles)], before.WarnedOfUnread
}

// counts reports whether v has a file, or a directory that contains it.
func (v RoleVersion) counts(name string) bool {
	for dir := filepath.Dir(name); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if v.Named[dir+"/"] != "" {
			return true
		}
	}
	return v.fileDigest(name) != ""
}

// warnOfUncounted completes the verdict on an update.
func (f Facts) warnOfUncounted(v Verdict) Verdict {
	if v.Action == Reject {
		return v
	}
	p, uncounted := f.Results.Plan, f.Results.Uncounted
	reusesResponses := slices.ContainsFunc(f.Responses, func(r RoleResponses) bool { return p.Kind(r.Role) == plan.KindProgram && !r.Forget })
	if len(uncounted.Changed) > 0 && (v.Action == Continue || reusesResponses) {
		v.Warnings = append(v.Warnings, fmt.Sprintf("%s changed since the last run, which does not count as an edit: "+
			"if a role reads such a file, list it under files", listUncounted(uncounted.Changed)))
	}
	if unread := uncounted.Scan.Unread; len(unread) > 0 && !uncounted.WarnedOfUnread {
		v.Warnings = append(v.Warnings, fmt.Sprintf("the search for changed files that do not count was cut short at directory %s, "+
			"since there are too many: list what the roles read under files", filepath.Join(uncounted.Scan.Root, unread[0])))
		uncounted.WarnedOfUnread = true
	}
	uncounted.Changed = nil
	v.Provenance.Uncounted = uncounted
	return v
}

func listUncounted(names []string) string {
	if len(names) > maxNamedUncountedFiles {
		return strings.Join(names[:maxNamedUncountedFiles], ", ") + " and more files"
	}
	return strings.Join(names, ", ")
}
