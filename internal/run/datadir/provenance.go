package datadir

// This file collects rerun.ResultFacts before a run, and completes the rerun.Provenance after it. The provenance is a part of
// unfinished.json, so a reset deletes it, and so does a run of a release that would not keep it up to date.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"weir/consensus/state"
	"weir/internal/assemble"
	"weir/internal/cluster/callerdir"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/plan/rerun"
	"weir/internal/record/fieldprune"
	"weir/internal/responsecache"
	"weir/internal/run/runmonitor"
	"weir/node/api"
	"weir/topology"
)

// resultFacts compares the results in the directory with the present. prev is the state that the last run left, and paths are
// the local input files. For --from-start, it only takes the present versions.
func (d *Dir) resultFacts(facts rerun.Facts, prev resumeState, paths []string) (*rerun.ResultFacts, error) {
	r := &rerun.ResultFacts{Plan: d.plan, Versions: rerun.VersionsOf(d.plan), Paths: paths, IsFirstRun: len(prev.Used) == 0 && prev.PlanFingerprint == nil}
	d.versions = r.Versions
	if r.IsFirstRun || facts.FromStart || facts.Update { // Any other run keeps the recorded versions, and so hides nothing.
		d.addInputSchemas(facts, r.Versions)
	}
	if r.IsFirstRun || facts.FromStart {
		return r, nil
	}
	r.Recorded, r.CloseFailed, r.AuditFailed = prev.Provenance, prev.CloseFailed, prev.AuditFailed
	if r.Recorded != nil {
		r.Recorded.AdoptPresentRule(d.plan, r.Versions)
	}
	if err := d.addModules(r); err != nil {
		return nil, err
	}
	if err := d.addReads(r); err != nil {
		return nil, err
	}
	stored, hasProgress, progressErr := d.loadProgress(cmp.Or(facts.Old.Pipeline, facts.New.Pipeline))
	r.Emitting = d.emittingTotals(stored)
	var inputs sync.WaitGroup // Both parts mostly wait for the file system.
	inputs.Go(func() { r.Inputs = d.inputChanges(facts, stored, progressErr == nil && (hasProgress || prev.Open)) })
	r.HasVanishedFiles = len(prev.vanishedFiles(d.plan.File().Dir)) > 0
	defer inputs.Wait()
	recorded := cmp.Or(r.Recorded, new(rerun.Provenance))
	r.Outputs, d.restorable = make(map[string]rerun.OutputFacts), r.Recorded
	for _, name := range d.plan.Roles() {
		output, err := d.outputFacts(facts, name, len(stored.Claims) > 0, recorded)
		if err != nil {
			return nil, fmt.Errorf("examine the output of role %s: %w", name, err)
		}
		if r.Outputs[name] = output; len(output.Missing) > 0 || output.JournalDigest != recorded.JournalDigests[name] {
			d.restorable = nil
		}
	}
	if r.CloseFailed || r.AuditFailed || len(r.EditedInRun) > 0 {
		d.restorable = nil
	}
	return r, nil
}

// addModules adds the listed modules of each function to its recorded version, and their present digests to its present one.
// A list describes only the last run, so a digest that is already recorded stays.
func (d *Dir) addModules(r *rerun.ResultFacts) error {
	lists, err := d.loadRoleImports()
	if err != nil || r.Recorded == nil {
		return err
	}
	for _, role := range d.functionRoles() {
		if changed := lists[role].Changed; len(changed) > 0 {
			r.EditedInRun = append(r.EditedInRun, rerun.EditDuringRun(role, changed[0]))
		}
		recorded, isRecorded := r.Recorded.Roles[role]
		if !isRecorded {
			continue
		}
		modules, now := make(responsecache.Digests), r.Versions[role]
		maps.Copy(modules, lists[role].Modules)
		maps.Copy(modules, recorded.Modules)
		now.Modules, recorded.Modules = d.plan.File().ModuleDigests(modules), withoutTemporary(modules, d.plan.File())
		r.Recorded.Roles[role], r.Versions[role] = recorded, now
	}
	return nil
}

// addInputSchemas completes the version of each sink with `types: input`.
func (d *Dir) addInputSchemas(facts rerun.Facts, versions map[string]rerun.RoleVersion) {
	ctx, cancel := inspectionContext(facts)
	defer cancel()
	for role, v := range versions {
		versions[role] = v.WithInputSchemas(assemble.InputSchemas(ctx, d.plan, role))
	}
}

// inputChanges returns rerun.ResultFacts.Inputs. isComplete means that stored has all that the taps have read.
func (d *Dir) inputChanges(facts rerun.Facts, stored assemble.StoredProgress, isComplete bool) map[string]connector.InputChanges {
	all := make(map[string]connector.InputChanges)
	for _, tap := range d.plan.Roles() {
		if kinds.TapUpdate(d.plan.File().Roles[tap].Tap) != connector.InputCompared || slices.Contains(facts.Local.Pipes, tap) {
			continue
		}
		inspection, isInspected := facts.Inspections[tap]
		if !isInspected {
			inspection = d.inspectRole(facts, tap, stored, true)
		}
		inspection.Changes.IsComplete = inspection.Changes.IsComplete && isComplete
		all[tap] = inspection.Changes
	}
	return all
}

// inspectRole inspects a tap or a sink. all has the progress of every role.
func (d *Dir) inspectRole(facts rerun.Facts, name string, all assemble.StoredProgress, rereadOnly bool) connector.Inspection {
	if slices.Contains(PipesOf(d.plan), name) { // Like stdin, a pipe is taken to deliver the same input again.
		return connector.Inspection{Verified: true}
	}
	stored, owners := all, facts.ProgressOwners(name)
	stored.Claims = slices.DeleteFunc(slices.Clone(all.Claims), func(c state.Claim) bool { return !slices.Contains(owners, c.Role) })
	ctx, cancel := inspectionContext(facts)
	defer cancel()
	return assemble.Inspect(ctx, d.plan.WithColumns(d.inspectedColumns(facts.Old.Columns)), name, stored, rereadOnly)
}

// inspectedColumns returns the stored columns for an inspection. A dead letter has its whole row, so while there may be one,
// the unread columns of Parquet count as they do after an edit has widened the rows.
func (d *Dir) inspectedColumns(stored *fieldprune.StoredColumns) *fieldprune.StoredColumns {
	if stored == nil || stored.IsCSV || stored.IsWidened {
		return stored
	}
	inspected, isDeadEdge := *stored, func(e topology.Edge) bool { return e.Port == topology.PortDead }
	inspected.IsWidened = slices.ContainsFunc(d.plan.File().Pipeline.Graph.Edges, isDeadEdge) || len(d.rolesWithDeadLetters()) > 0
	return &inspected
}

func inspectionContext(facts rerun.Facts) (context.Context, context.CancelFunc) {
	timeout := inspectionTimeout
	if facts.Update {
		timeout = updateInspectionTimeout
	}
	return context.WithTimeout(context.Background(), timeout)
}

// outputFacts examines the output of a role. hasClaims means that some tap has begun to read. A killed run may not have
// recorded its first rows, so this completes recorded.Filled.
func (d *Dir) outputFacts(facts rerun.Facts, role string, hasClaims bool, recorded *rerun.Provenance) (output rerun.OutputFacts, _ error) {
	sink := d.plan.File().Roles[role].Sink
	traits, wasFilled := kinds.SinkTraits(sink), slices.Contains(recorded.Filled, role)
	switch behavior := kinds.SinkUpdate(sink); {
	case slices.Contains(facts.Local.Pipes, role):
	case behavior == connector.OutputRewritten:
		written, err := d.writtenFiles(role)
		output.Missing, output.Bytes, output.JournalDigest = written.Missing, written.Bytes, written.JournalDigest
		// The sink reports a damaged record itself, and a start over removes it.
		if _, wasInPlan := facts.Old.Roles[role]; wasInPlan && len(written.Missing) == 0 && (err != nil || hasClaims && !written.HasRecord) {
			output.Missing, output.HasLostRecord = []string{traits.Shown}, true
		}
		for i, path := range output.Missing {
			output.Missing[i] = relativeToFolder(d.plan.File().Dir, path)
		}
	case behavior == connector.OutputTabled && (wasFilled || facts.Directory.Unfinished):
		table := assemble.Inspect(context.Background(), d.plan, role, assemble.StoredProgress{}, false)
		if wasFilled && !table.HasRows {
			output.Missing = []string{table.Table}
		} else if !wasFilled && table.HasRows && table.TableError == "" {
			recorded.Filled = append(recorded.Filled, role)
		}
	case !facts.Update: // The file table keeps the other facts, so a plain run cannot hide them.
	case behavior == connector.OutputNamed:
		check, err := d.CheckNamedOutputs(role)
		for _, out := range check.Missing {
			output.Missing = append(output.Missing, out.Location)
		}
		output.HasReplacedInput = check.HasReplacedInput
		return output, err
	case traits.Stored != nil:
		objects, err := traits.Stored(context.Background())
		if output.IsEmpty = err == nil && len(objects) == 0; output.IsEmpty && wasFilled {
			output.Missing = []string{traits.Shown}
		}
	}
	return output, nil
}

// writtenFiles describes the files of a file sink, on all nodes that any subcommand may have had.
func (d *Dir) writtenFiles(role string) (connector.WrittenFiles, error) {
	nodes := append(d.NodeIDs(), RunNodeID, callerdir.NodeName)
	for i := range max(d.plan.File().Roles[role].Nodes, 1) {
		nodes = append(nodes, fmt.Sprint(role, "-", i+1))
	}
	pending, err := d.PendingUpdate()
	if err != nil {
		return connector.WrittenFiles{}, err
	}
	isStaged := slices.Contains(pending.Rebuild.StagedSinks(d.plan), role)
	f := d.plan.File()
	return kinds.InspectWrittenFiles(f.Roles[role].Sink, f.Pipeline.Name, f.Dir, configkey.SortedUnique(nodes), isStaged)
}

// A ResultReport is what EndResults has to tell the user.
type ResultReport struct {
	Defect       string          // why the output is stale, doubled or incomplete; "" if that is not known
	Warnings     []*rerun.Reason // concern only updates
	ReadWarnings []string        // concern stored responses too
}

// EndResults updates the provenance after the nodes have stopped, and must precede EndRun, which stores it. isSuspect means that
// the run has seen a role give different results for the same record.
func (d *Dir) EndResults(outcome RunOutcome, isSuspect bool) (report ResultReport) {
	if d.provenance == nil {
		return report
	}
	var readers []string
	p := runmonitor.PipelineOf(outcome.Status, d.plan.File().Pipeline.Name)
	for _, name := range d.plan.Roles() {
		hasRead := func(t api.Tap) bool { return t.Role == name && t.Read > 0 }
		hasReceived := func(e api.Edge) bool { return e.From == name && e.DeliveriesTotal > 0 }
		if outcome.Cut || outcome.HasReplayed || slices.ContainsFunc(p.Taps, hasRead) || slices.ContainsFunc(outcome.Status.Edges, hasReceived) {
			readers = append(readers, name)
		}
	}
	if isSuspect {
		d.provenance.AddNondeterminism()
	}
	d.provenance.EndRun(d.findings, readers)
	report.Defect = d.provenance.Defect
	if len(readers) > 0 {
		report.Warnings = d.provenance.LearnOutputs(d.versions, rerun.VersionsOf(d.plan))
	}
	report.ReadWarnings = d.endReadLists()
	d.RecordFilled(outcome.Status)
	sizes, journals := make(map[string]int64), make(map[string]uint64)
	for _, role := range d.plan.Roles() {
		if kinds.SinkUpdate(d.plan.File().Roles[role].Sink) != connector.OutputRewritten {
			continue
		}
		if written, err := d.writtenFiles(role); err == nil {
			sizes[role], journals[role] = written.Bytes, written.JournalDigest
		}
	}
	if d.provenance.JournalDigests = journals; outcome.Complete {
		d.provenance.OutputBytes = sizes
	}
	return report
}

// RecordFilled stores which tables and buckets have got their first results according to a status of the run.
func (d *Dir) RecordFilled(st api.Status) {
	for _, r := range st.Roles {
		if d.provenance == nil || r.Pipeline != d.plan.File().Pipeline.Name || r.RecordsTotal == 0 {
			continue
		}
		sink := d.plan.File().Roles[r.Role].Sink
		isTableOrBucket := kinds.SinkUpdate(sink) == connector.OutputTabled || kinds.SinkTraits(sink).Stored != nil
		if isTableOrBucket && !slices.Contains(d.provenance.Filled, r.Role) {
			d.provenance.Filled = append(d.provenance.Filled, r.Role)
			_ = d.saveResumeState(d.current) // EndRun stores the provenance again, and reports an error.
		}
	}
}
