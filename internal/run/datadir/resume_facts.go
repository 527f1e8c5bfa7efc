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

	"weir/internal/assemble"
	"weir/internal/base/glob"
	"weir/internal/cluster/callerdir"
	"weir/internal/cluster/positionfile"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/dead"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
)

// inspectionTimeout limits the inspection of one role, which may read changed files or wait for an object store. Input
// that was not verified by then counts as possibly missing.
const inspectionTimeout = time.Minute

// updateInspectionTimeout replaces inspectionTimeout for an update, which would otherwise start over whenever its input is large.
const updateInspectionTimeout = 24 * time.Hour

// Facts returns the facts about a run of d's plan, without their details. It completes local, in which the caller has set the
// flags and what concerns the output. replayDead is the flag --replay-dead.
func (d *Dir) Facts(local *rerun.LocalFacts, responses rerun.StoredResponses, replayDead bool) (facts rerun.Facts, err error) {
	local.Plan, local.IsUsed, local.IsResetting = d.plan, d.Again, d.ResetPending()
	if replayDead {
		local.DeadRoles = d.rolesWithDeadLetters()
	}
	if local.Pending, err = d.PendingUpdate(); err != nil {
		return facts, err
	}
	facts = rerun.Facts{Request: local.Mode(), Local: local, Responses: responses}
	if d.Path != "" || facts.FromStart {
		if err := d.addStoredFacts(&facts); err != nil {
			return facts, err
		}
	}
	for _, sink := range facts.TablesToCheck() {
		if facts.Inspections == nil {
			facts.Inspections = make(map[string]connector.Inspection)
		}
		facts.Inspections[sink] = d.inspectRole(facts, sink, assemble.StoredProgress{}, false)
	}
	return facts, nil
}

// PipesOf returns the taps and sinks whose path names a pipe or a device.
func PipesOf(p *plan.Plan) []string {
	return slices.DeleteFunc(p.Roles(), func(name string) bool {
		path := cmp.Or(p.Traits(name).Tap.File, p.Traits(name).Sink.File)
		info, err := os.Stat(path)
		isDescriptor := strings.HasPrefix(path, "/dev/std") || strings.HasPrefix(path, "/dev/fd/") // Each run may get another file there.
		return !isDescriptor && (err != nil || info.Mode().IsRegular() || info.IsDir() && p.Kind(name) == plan.KindTap)
	})
}

// addStoredFacts adds what the earlier runs have left. A start over needs neither the resume state nor the published input, so it
// ignores their damage.
func (d *Dir) addStoredFacts(facts *rerun.Facts) (err error) {
	local := facts.Local
	if facts.Published, err = d.InspectPublishedInput(); err != nil && !local.Flags.FromStart {
		return err
	}
	prev, err := d.loadResumeState()
	local.HasFinishedWell = err == nil && len(prev.Used) > 0 && !prev.Open && !prev.AllFailed && !local.IsResetting
	p := d.plan
	if facts.FromStart {
		err = assemble.CheckInputsExist(d.plan, d.tapsThatMayBeEmpty(local.IsResetting))
	} else {
		p = d.planWithPreviousFraming(prev)
	}
	if err != nil {
		return err
	}
	facts.Old, facts.New, facts.Progress = prev.fingerprint(), rerun.FingerprintOf(p), prev.roleProgress()
	d.previous, d.current = prev, initialResumeState(p)
	if err := d.addListedModules(*facts); err != nil {
		return err
	}
	if !facts.FromStart {
		facts.Directory, facts.Progress.Insertable = d.directoryFacts(p, prev, d.current), rerun.InsertableSteps(p)
		if local.ReplaysLetters {
			facts.Directory.ReplayedRoles = local.DeadRoles
		}
	}
	if !facts.FromStart && facts.IsHarmedByRereads() {
		if facts.Inspections, err = d.inspectRoles(*facts, prev, true); err != nil {
			return fmt.Errorf("cannot tell which input was read before: %w", err)
		}
	}
	if d.Path == "" {
		return nil
	}
	if facts.Results, err = d.resultFacts(*facts, prev, slices.Sorted(maps.Keys(d.current.Files))); err != nil {
		return err
	}
	if facts.Directory != nil {
		facts.Directory.ChangedFile, facts.Directory.AddedFile = prev.changedFile(p, d.current, facts.Results.Inputs)
	}
	facts.Results.AbsentInputs, err = d.absentInputs(*facts)
	return err
}

// AddDetails completes the result of Facts with those that take time to collect.
func (d *Dir) AddDetails(facts *rerun.Facts) (err error) {
	if facts.New.Roles == nil { // The run has no data directory, and does not start over.
		return nil
	}
	local := facts.Local
	facts.Inspections, _ = d.inspectRoles(*facts, d.previous, false) // Input without readable progress counts as unverified.
	local.PreviousPipeline = facts.Old.Pipeline
	if !facts.Update || facts.Outcome() != rerun.StartOver {
		return nil
	}
	local.Fresh = rerun.FingerprintOf(d.plan)
	if err := d.addListedModules(rerun.Facts{Old: facts.Old, New: local.Fresh}); err != nil {
		return err
	}
	if missing, isMissing := errors.AsType[*assemble.NoInputError](assemble.CheckInputsExist(d.plan, d.tapsThatMayBeEmpty(true))); isMissing {
		local.EmptyTap, local.EmptyTapError = missing.Role, missing.Err.Error()
		return nil
	}
	for _, name := range d.plan.Roles() {
		if err := d.plan.File().CheckVariables(name); err != nil {
			return err
		}
	}
	local.ForeignOutputs, err = d.foreignOutputs(*facts)
	return err
}

// StartOverCaveats returns what a user must know before using --from-start in this directory, or nil. The nodes must have stopped.
func (d *Dir) StartOverCaveats(responses rerun.StoredResponses) *rerun.Reason {
	state, _ := d.loadResumeState() // --from-start works without it.
	facts := rerun.Facts{Old: state.fingerprint(), New: rerun.FingerprintOf(d.plan), Progress: state.roleProgress(), Responses: responses}
	facts.Inspections, _ = d.inspectRoles(facts, state, false)
	return facts.StartOverCaveats()
}

// directoryFacts compares prev, the state that the last run left, with cur, the initial state of a run of p.
func (d *Dir) directoryFacts(p *plan.Plan, prev, cur resumeState) *rerun.DirectoryFacts {
	facts := &rerun.DirectoryFacts{Plan: p, Unfinished: prev.Open, SinksHaveRecords: prev.Stored,
		FolderMoved: len(prev.RolesAhead) > 0 && prev.folderMoved(cur), CommandObstacle: d.CommandChangeObstacle(), HasKeptLetters: !d.LettersKeptAt().IsZero()}
	_, facts.ColumnsObstacle = prev.nextColumns(p)
	if prev.PlanFingerprint == nil { // A hash is empty if there was nothing to protect.
		idHash, totalsHash, upstreamHashes := rerun.LegacyHashes(p)
		facts.LegacyTotalsChanged = prev.LegacyTotalsHash != "" && prev.LegacyTotalsHash != totalsHash
		facts.LegacyIDsChanged = prev.InFlight != "" && prev.InFlight != idHash
		for role, hash := range prev.RolesAhead {
			facts.LegacyIDsChanged = facts.LegacyIDsChanged || upstreamHashes[role] != "" && upstreamHashes[role] != hash
		}
	}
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

// inspectRoles returns Facts.Inspections, and an error if some stored progress was unreadable. With rereadOnly, it only
// looks for new and replaced files.
func (d *Dir) inspectRoles(facts rerun.Facts, prev resumeState, rereadOnly bool) (map[string]connector.Inspection, error) {
	all, hasProgress, err := d.loadProgress(cmp.Or(facts.Old.Pipeline, facts.New.Pipeline))
	// A first run may be killed before its log has saved the pipeline. prev.Files then has all that it may have read.
	hasProgress = hasProgress || err == nil && prev.Open && prev.Files != nil && len(glob.FindIn(d.Path, "*/log")) > 0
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
