package datadir

// This file collects the facts from which rerun.Decide decides on a run. It modifies nothing.

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"weir/consensus/state"
	"weir/internal/assemble"
	"weir/internal/cluster/callerdir"
	"weir/internal/cluster/positionfile"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/dead"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
)

// inspectionTimeout limits the inspection of one role, which may read changed files or wait for an object store. Input
// that was not verified by then counts as possibly missing.
const inspectionTimeout = time.Minute

// updateInspectionTimeout replaces inspectionTimeout for an update, which would otherwise start over whenever its input is large.
const updateInspectionTimeout = 24 * time.Hour

// ApplyDefault returns request with the mode that a run of d's plan has unless a flag chooses one. replayDead is the flag
// --replay-dead, which accepts the edits of the roles that have dead letters, since those are the fix.
func (d *Dir) ApplyDefault(request rerun.Request, replayDead bool) rerun.Request {
	isChosen := request.Update || request.FromStart
	if d.Path == "" || isChosen || d.ResetPending() { // A run that finds a reset only completes that.
		return request
	}
	request = request.WithDefault(d.plan, usesPipes(d.plan.File()))
	if replayDead {
		request.KeepsForReplay = len(request.KeepResults) == 0
		for _, role := range d.rolesWithDeadLetters() {
			request.KeepResults = append(request.KeepResults, d.plan.File().DeclaredName(role))
		}
	}
	return request
}

// usesPipes reports whether a tap or a sink of f has the path of a pipe or a device, whose lines cannot be compared.
func usesPipes(f *pipefile.File) bool {
	for _, r := range f.Roles {
		path := cmp.Or(kinds.TapTraits(r.Tap).File, kinds.SinkTraits(r.Sink).File)
		info, err := os.Stat(path)
		isDescriptor := strings.HasPrefix(path, "/dev/std") || strings.HasPrefix(path, "/dev/fd/") // Each run may get another file there.
		if isDescriptor || err == nil && !info.Mode().IsRegular() && !info.IsDir() && path != os.DevNull {
			return true
		}
	}
	return false
}

// Decide returns the verdict on a run of d's plan. request must have its default. replayDead is the flag --replay-dead.
func (d *Dir) Decide(request rerun.Request, responses rerun.StoredResponses, replayDead bool) (rerun.Verdict, error) {
	if d.Path == "" && !request.FromStart {
		return rerun.Verdict{}, nil
	}
	published, err := d.InspectPublishedInput()
	if err != nil && !request.FromStart {
		return rerun.Verdict{}, err
	}
	if rejection := request.CheckPublishedInput(d.plan, published); rejection != "" && !request.FromStart && !d.hasFinishedWell() {
		return rerun.Verdict{Action: rerun.Reject, Refusal: rejection}, nil
	}
	var needsNoInput []string // taps
	if request.Update || d.ResetPending() {
		needsNoInput = slices.DeleteFunc(d.plan.PerInputTaps(), func(tap string) bool { return !d.mayLackAllInput(tap) })
	}
	if d.ResetPending() { // The run that began the reset has passed the checks.
		request = rerun.Request{FromStart: true, AllowDuplicates: true, AllowPartial: true}
	}
	prev, err := d.loadResumeState()
	if request.FromStart { // A damaged resume state does not matter then.
		err = assemble.CheckInputsExist(d.plan, needsNoInput)
	}
	if err != nil {
		return rerun.Verdict{}, err
	}
	facts := rerun.Facts{Request: request, Old: *cmp.Or(prev.PlanFingerprint, new(rerun.Fingerprint)), Progress: prev.roleProgress(), Responses: responses}
	facts.Published = published
	p := d.plan
	if !request.FromStart {
		p = d.planWithPreviousFraming(prev)
	}
	cur := initialResumeState(p)
	d.current = cur
	if facts.New = rerun.FingerprintOf(p); !request.FromStart {
		facts.Directory = d.directoryFacts(p, prev, cur)
		facts.Progress.Insertable = rerun.InsertableSteps(p)
		if replayDead {
			facts.Directory.ReplayedRoles = d.rolesWithDeadLetters()
		}
	}
	if err := d.addListedModules(facts); err != nil {
		return rerun.Verdict{}, err
	}
	if !request.FromStart && facts.IsHarmedByRereads() {
		if facts.Inspections, err = d.inspectRoles(facts, prev, true); err != nil {
			return rerun.Verdict{}, fmt.Errorf("cannot tell which input was read before: %w", err)
		}
	}
	if d.Path != "" {
		if facts.Results, err = d.resultFacts(facts, prev, slices.Sorted(maps.Keys(cur.Files))); err != nil {
			return rerun.Verdict{}, err
		}
		if facts.Directory != nil {
			facts.Directory.ChangedFile, facts.Directory.AddedFile = prev.changedFile(p, cur, facts.Results.Inputs)
		}
		if facts.Results.AbsentInputs, err = d.absentInputs(facts); err != nil {
			return rerun.Verdict{}, err
		}
	}
	verdict := rerun.Decide(facts)
	if verdict.MentionsStartOver() || hasRereadFiles(facts.Inspections) || facts.Results.SelectionChanged() || facts.MustFindDeleted() {
		facts.Inspections, _ = d.inspectRoles(facts, prev, false) // Input without readable progress counts as unverified.
		verdict = rerun.Decide(facts)
	}
	if request.Update && verdict.Action == rerun.StartOver {
		facts.New = rerun.FingerprintOf(d.plan) // without the framing of the earlier runs
		verdict.PlanFingerprint, err = facts.New, d.addListedModules(facts)
		if missing, isMissing := errors.AsType[*assemble.NoInputError](assemble.CheckInputsExist(d.plan, needsNoInput)); isMissing {
			return rerun.Verdict{Action: rerun.Reject, Refusal: fmt.Sprintf("it would start over, but role %s has no input (%v): "+
				"update again once it has some", missing.Role, missing.Err)}, nil
		}
		if foreign, err := d.foreignOutputs(facts); err != nil {
			return rerun.Verdict{}, err
		} else if len(foreign) > 0 {
			return rerun.Verdict{Action: rerun.Reject, Refusal: "it would start over and replace " + connector.FormatNames(foreign) +
				", which the pipeline has not written: move that away, or replace it with --from-start" + request.AdviceOnFlags()}, nil
		}
		for _, name := range d.plan.Roles() {
			err = cmp.Or(err, d.plan.File().CheckVariables(name))
		}
	}
	return verdict, err
}

// StartOverCaveats returns what a user must know before using --from-start in this directory. The nodes must have stopped.
func (d *Dir) StartOverCaveats(responses rerun.StoredResponses) []string {
	state, _ := d.loadResumeState() // --from-start works without it.
	facts := rerun.Facts{Old: *cmp.Or(state.PlanFingerprint, new(rerun.Fingerprint)), New: rerun.FingerprintOf(d.plan), Progress: state.roleProgress(), Responses: responses}
	facts.Inspections, _ = d.inspectRoles(facts, state, false)
	return facts.StartOverCaveats()
}

// directoryFacts compares prev, the state that the last run left, with cur, the initial state of a run of p.
func (d *Dir) directoryFacts(p *plan.Plan, prev, cur resumeState) *rerun.DirectoryFacts {
	facts := &rerun.DirectoryFacts{Plan: p, Unfinished: prev.Open, SinksHaveRecords: prev.Stored, StoppedAtBadLine: prev.Rejected,
		FolderMoved: len(prev.Ways) > 0 && prev.folderMoved(cur), CommandObstacle: d.CommandChangeObstacle(), HasKeptLetters: !d.LettersKeptAt().IsZero()}
	_, facts.ColumnsObstacle = prev.nextColumns(p)
	if prev.PlanFingerprint == nil { // A hash is empty if there was nothing to protect.
		facts.LegacyTotalsChanged = prev.Sums != "" && prev.Sums != cur.Sums
		facts.LegacyIDsChanged = prev.Flow != "" && prev.Flow != cur.Flow
		for role, hash := range prev.Ways {
			facts.LegacyIDsChanged = facts.LegacyIDsChanged || cur.Ways[role] != "" && cur.Ways[role] != hash
		}
	}
	stdin, err := os.Stdin.Stat()
	facts.StdinIsFile = err == nil && stdin.Mode().IsRegular()
	for _, name := range p.Roles() {
		if sink := kinds.SinkTraits(p.File().Roles[name].Sink); isNonEmptyFile(cmp.Or(sink.File, sink.Database)) {
			facts.NonEmptyOutputs = append(facts.NonEmptyOutputs, name)
		}
		if p.IsTotaling(name) && (d.hasSpooledLines(name, "input.*") || prev.Open && d.hasSpooledLines(name, "result.*")) {
			facts.SpooledRoles = append(facts.SpooledRoles, name)
		}
	}
	return facts
}

// emittingRoles returns rerun.ResultFacts.Emitting. A role claims its result as soon as it starts, but emits nothing before the
// taps upstream are done.
func (d *Dir) emittingRoles(claims []state.Claim) (roles []string) {
	for _, c := range claims {
		if !d.plan.IsTotaling(c.Role) {
			continue
		}
		upstream := d.plan.Upstream(c.Role)
		isReading := func(other state.Claim) bool {
			return upstream[other.Role] && d.plan.Kind(other.Role) == plan.KindTap && !other.Done
		}
		if c.Next > 0 || c.Done || !slices.ContainsFunc(claims, isReading) {
			roles = append(roles, c.Role)
		}
	}
	return roles
}

// rolesWithDeadLetters returns the roles at which a replay would enter. The replay itself reports an unreadable store.
func (d *Dir) rolesWithDeadLetters() []string {
	letters, err := OpenDeadLetters(d.Path)
	if err != nil {
		return nil
	}
	defer letters.Close()
	roles := make(map[string]bool)
	_ = letters.Each(dead.Filter{}, func(l dead.Letter) { roles[l.Role] = true })
	return slices.Sorted(maps.Keys(roles))
}

func isNonEmptyFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular() && info.Size() > 0
}

// hasRereadFiles reports whether some tap will read a replaced file again.
func hasRereadFiles(inspections map[string]connector.Inspection) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(inspections)), func(i connector.Inspection) bool { return len(i.Reread) > 0 })
}

// inspectRoles returns Facts.Inspections, and an error if some stored progress was unreadable. With rereadOnly, it only
// looks for new and replaced files.
func (d *Dir) inspectRoles(facts rerun.Facts, prev resumeState, rereadOnly bool) (map[string]connector.Inspection, error) {
	all, hasProgress, err := d.loadProgress(cmp.Or(facts.Old.Pipeline, facts.New.Pipeline))
	inspections := make(map[string]connector.Inspection)
	for name, r := range facts.New.Roles {
		if r.Kind != plan.KindTap && (r.Kind != plan.KindSink || rereadOnly) {
			continue
		}
		result := d.inspectRole(facts, name, all, rereadOnly)
		// Without a data directory, each run replaces the output anyway.
		result.Verified = result.Verified && (hasProgress || d.Path == "" || len(r.Inputs) == 0)
		if len(r.Inputs) > 0 {
			vanished := prev.vanishedFiles(d.plan.File().Dir)
			result.Missing, result.Changes.Deleted = append(result.Missing, vanished...), append(result.Changes.Deleted, vanished...)
		}
		if kinds.TapDeleted(d.plan.File().Roles[name].Tap) == connector.DropDeleted {
			result.DropMissing()
			result.Verified = result.Verified || !rereadOnly && result.Changes.IsComplete
		}
		inspections[name] = result
	}
	return inspections, err
}

// vanishedFiles returns the input files of an unfinished run that no longer exist. A run that was killed may have read
// them without updating its read history. folder is the present directory of the pipeline file.
func (s resumeState) vanishedFiles(folder string) (paths []string) {
	for path, before := range s.Files {
		if name, isInFolder := strings.CutPrefix(path, s.Folder+"/"); isInFolder && s.Folder != "" {
			path = filepath.Join(folder, name)
		}
		if _, err := os.Stat(path); err != nil && before.Bytes > 0 {
			paths = append(paths, path)
		}
	}
	return paths
}

// loadProgress returns the claims of all taps of a pipeline, and whether the directory has them. After an error, the
// result has those that could be read.
func (d *Dir) loadProgress(pipeline string) (stored assemble.StoredProgress, found bool, err error) {
	state, err := d.readClusterStates(d.NodeIDs()...)
	logged, found := state.Pipeline(pipeline)
	stored.Pipeline, stored.Claims, stored.DeadLines = pipeline, slices.Concat(logged.Retired.Claims, logged.Claims), d.deadLines
	for _, node := range d.NodeIDs() {
		dir := filepath.Join(d.Path, node)
		// The node of --join has a file instead of a log. So has a node that has yet to take over from another subcommand.
		positions, readErr := positionfile.Read(callerdir.Dir{Path: dir, Pipeline: pipeline}.PositionsFile())
		err = cmp.Or(err, readErr)
		stored.NodeDirs, stored.Claims = append(stored.NodeDirs, dir), append(stored.Claims, positions.Claims...)
		found = found || positions.Version > 0
	}
	return stored, found, err
}
