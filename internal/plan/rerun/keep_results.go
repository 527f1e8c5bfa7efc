package rerun

// This file has the rules of --keep-results, which is like `make -t`: the present version of a role replaces the recorded one
// before an update compares them.

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// decideKeepingResults is decideUpdate after the edits of the roles in KeepResults were accepted.
func (f Facts) decideKeepingResults() Verdict {
	flag := "--keep-results"
	if f.KeepsForReplay {
		flag = "--replay-dead"
	}
	f, accepted := f.acceptEdits(f.KeepResults)
	if len(accepted) > 0 && f.reasonToStartOver() == nil {
		if v := f.decideResume(); v.Outcome == Reject { // An update would otherwise start over.
			v.Rejection = cannotKeepResults.with(flag, accepted[0], v.Rejection)
			return v
		}
	}
	v := f.decideUpdate()
	switch {
	case v.Outcome == Reject:
		v.Rejection = andAlso.join(v.Rejection, f.adviseKeepingResults())
	case v.Outcome == StartOver && len(f.KeepResults) > 0 && !f.KeepsForReplay:
		v.Notes = append(v.Notes, keepHasNoEffect.with())
	case v.Outcome == Continue && len(accepted) > 0:
		v.Notes = append(v.Notes, keepsResults.with(flag, andToo.join(accepted...)))
		if v.isIdle {
			v.Summary = nothingElseToDo.with()
		}
	}
	return v
}

// acceptEdits returns the facts as they would be if the present versions of some declared roles had made the results, and
// describes the edits that this hides.
func (f Facts) acceptEdits(declared []string) (_ Facts, accepted []*Reason) {
	if len(declared) == 0 || f.Results == nil || f.Results.Recorded == nil {
		return f, nil
	}
	results, recorded, file := *f.Results, *f.Results.Recorded, f.Results.Plan.File()
	recorded.Roles = make(map[string]RoleVersion)
	maps.Copy(recorded.Roles, f.Results.Recorded.Roles)
	for _, role := range results.Plan.Roles() {
		name := file.DeclaredName(role)
		if !slices.Contains(declared, name) {
			continue
		}
		old, isRecorded := recorded.Roles[role]
		now, edit := results.Versions[role], roleIsNew.with(name)
		if isRecorded {
			edit = old.edit(name, now)
		}
		if i := slices.IndexFunc(results.EditedInRun, func(finding Finding) bool { return finding.EditedRole == role }); i >= 0 {
			edit, results.EditedInRun = results.EditedInRun[i].Reason, slices.Delete(slices.Clone(results.EditedInRun), i, i+1)
		}
		accepted = appendNew(accepted, cmp.Or(edit, Quote(recorded.Causes[role])))
		now.Outputs = slices.DeleteFunc(slices.Clone(old.Outputs), func(name string) bool { return now.Program[name] != "" })
		if len(old.InputSchemas) > 0 { // Other input is no edit of the role.
			now.InputSchemas = old.InputSchemas
		}
		recorded.Roles[role] = now
		recorded.removeCause(role)
	}
	f.Results, results.Recorded = &results, &recorded
	return f, accepted
}

// adviseKeepingResults returns the remedy for a rejection that --keep-results would avoid, or nil.
func (f Facts) adviseKeepingResults() *Reason {
	if f.Results.Recorded == nil {
		return nil
	}
	var edited []string
	findings := f.findings()
	for _, role := range f.Results.Plan.Roles() {
		name := f.Results.Plan.File().DeclaredName(role)
		isEdited := slices.ContainsFunc(findings, func(finding Finding) bool { return finding.EditedRole == role })
		if (isEdited || f.Results.Recorded.Causes[role] != "") && !slices.Contains(edited, name) {
			edited = append(edited, name)
		}
	}
	if accepting, _ := f.acceptEdits(edited); len(edited) == 0 || accepting.decideUpdate().Outcome != Continue {
		return nil
	}
	return keepResultsOf.with(strings.Join(edited, ","))
}

// addCause records the first reason of a finding's role. It must precede the change of Defect, DefectIfRead or Doubt.
func (p *Provenance) addCause(finding Finding) {
	causes := make(map[string]string)
	maps.Copy(causes, p.Causes)
	if unexplained := cmp.Or(p.Defect, p.DefectIfRead, p.Doubt); len(causes) == 0 && unexplained != "" {
		causes[""] = unexplained // from release 0.10.0
	}
	causes[finding.EditedRole] = cmp.Or(causes[finding.EditedRole], finding.Reason.String())
	p.Causes = causes
}

// removeCause withdraws what only the edits of a role have caused.
func (p *Provenance) removeCause(role string) {
	if p.Causes[role] == "" {
		return
	}
	p.Causes = maps.Clone(p.Causes)
	delete(p.Causes, role)
	remaining := ""
	for _, other := range slices.Sorted(maps.Keys(p.Causes)) {
		remaining = cmp.Or(remaining, p.Causes[other])
	}
	for _, reason := range []*string{&p.Defect, &p.DefectIfRead, &p.Doubt} {
		if *reason != "" {
			*reason = remaining
		}
	}
}
