package rerun

// The response cache of long-running nodes has no catalog of role versions. This file derives what their users must know
// from the plans alone.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/plan"
)

// requestKeys lists the keys of a role that are part of its responses' cache keys.
var requestKeys = []string{"args", "body", "env", "exec", "function", "http", "mode", "sh"}

// responsesFromEdits stands in for Facts.Responses where the stored responses cannot be counted.
func (f Facts) responsesFromEdits() (responses StoredResponses) {
	d := f.diff()
	for _, name := range d.names {
		oldRole, newRole := f.Old.Roles[name], f.New.Roles[name]
		paths := slices.AppendSeq(slices.Collect(maps.Keys(oldRole.Keys)), maps.Keys(newRole.Keys))
		bothHaveBody := oldRole.Keys["body"] != "" && newRole.Keys["body"] != ""
		changesRequests := slices.ContainsFunc(paths, func(path string) bool {
			key, _, _ := strings.Cut(path, ".")
			return slices.Contains(requestKeys, key) && oldRole.Keys[path] != newRole.Keys[path] && (key != "body" || !bothHaveBody)
		})
		switch {
		case !oldRole.Remembers || !newRole.Remembers:
		case changesRequests || d.changedScript(name) != "":
			responses = append(responses, RoleResponses{Role: name, Uncounted: true})
		case oldRole.Keys["body"] != newRole.Keys["body"]:
			responses = append(responses, RoleResponses{Role: name, HasNewBody: true})
		}
	}
	return responses
}

// UntrackedFilesWarning returns a warning if long-running nodes would not notice an edit of files on which a role's stored
// responses may depend, and otherwise "".
func UntrackedFilesWarning(p *plan.Plan, name string) string {
	if p.File().Roles[name].Remember == nil {
		return ""
	}
	f := p.File()
	files := f.UntrackedFiles(name)
	if len(f.ScriptDigests(name)) > 0 && len(f.Files)+len(f.Roles[name].Files) == 0 { // Only a run records what a script reads.
		files = append(files, "any file that its script reads")
	}
	if len(files) == 0 {
		return ""
	}
	return fmt.Sprintf("role %s reuses its stored responses even after a change of %s: list what they depend on under files, "+
		"or run weir apply --forget %[1]s after such a change", name, connector.FormatNames(files))
}
