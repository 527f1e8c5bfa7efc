package datadir

import (
	"cmp"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"weir/internal/assemble"
	"weir/internal/base/atomicfile"
	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/internal/run/runmonitor"
	"weir/node/api"
)

// resumeState is what a run in a data directory records for the next run. It is stored in unfinished.json.
//
// A run that is killed leaves records in flight: sinks have stored them, but the taps have not seen their acks and
// will read them again. Sinks recognize these records by their IDs, which depend on the input and on the graph. If
// either has changed, lines would be stored twice. To prevent that:
//
//  1. Decide compares the previous state with the new plan and input, and rejects an unsafe change.
//  2. BeginRun saves the worst case for this run, in which records are in flight everywhere.
//  3. EndRun replaces that with a more precise state, which depends on how the run ended.
//
// The state of step 2 is on disk before any node starts, so it also covers a run that is killed.
type resumeState struct {
	// PlanFingerprint is the fingerprint of the run's plan, with which the next run compares its own. It is never left over from an
	// older run, because a release before 0.5.0, which does not know the field, drops it when it rewrites the file.
	PlanFingerprint *rerun.Fingerprint `json:"basis,omitempty"`
	// Provenance records what has made the results. A release before 0.10.0 drops it likewise.
	Provenance *rerun.Provenance `json:"provenance,omitempty"`
	// Used lists the roles that may have processed a line. Emitted lists those that have emitted their result for the entire
	// input. The next run needs both to decide which edits are safe.
	Used    []string `json:"used,omitempty"`
	Emitted []string `json:"emitted,omitempty"`
	// Folder is the directory that holds the pipeline file, as opposed to the data directory.
	Folder string `json:"folder,omitempty"`

	// InFlight is "" if no record is in flight. RolesAhead has a key for each role that may have stored unacked records.
	//
	// Without a PlanFingerprint, the texts in both and LegacyTotalsHash are the rerun.LegacyHashes of the run.
	InFlight         string            `json:"flow,omitempty"`
	RolesAhead       map[string]string `json:"ways,omitempty"`
	LegacyTotalsHash string            `json:"sums,omitempty"`
	// Files maps the path of each input file to its fingerprint from before the records in flight were read.
	Files map[string]fileFingerprint `json:"files,omitempty"`
	// Open is set if the run is unfinished: it has started, but has not reached the end of its input.
	Open bool `json:"open,omitempty"`
	// StoppedCleanly is set if all records in flight stem from interrupted runs that have drained.
	StoppedCleanly bool `json:"stopped_cleanly,omitempty"`
	// Stored is set if sinks may hold records of this run, or of the unfinished runs before it.
	Stored bool `json:"stored,omitempty"`
	// AllFailed is set if every line became a dead letter. While those dead letters remain, a run without new input does
	// not count as a success.
	AllFailed bool `json:"all_failed,omitempty"`
	// AuditFailed is set if the count of responses at the end of a run has shown that its output is suspect. No later run
	// counts as a success until --from-start.
	AuditFailed bool `json:"audit_failed,omitempty"`
	// CloseFailed is set if the close of a function has failed after its records were acked. It lasts like AuditFailed.
	CloseFailed bool `json:"close_failed,omitempty"`
	// PartlySucceeded is set if the run was stopped after lines were written. Bad lines finish last, so only those may be left.
	PartlySucceeded bool `json:"partly_succeeded,omitempty"`
}

// fileFingerprint holds the size and modification time of a file, which change when its content does.
type fileFingerprint struct {
	Bytes     int64 `json:"bytes"`
	WrittenNS int64 `json:"written_ns"`
}

// initialResumeState returns the state that a run of p leaves if it is killed, except for PlanFingerprint.
func initialResumeState(p *plan.Plan) resumeState {
	s := resumeState{Used: p.Roles(), Folder: p.File().Dir, Open: true, Stored: true, InFlight: "yes", RolesAhead: make(map[string]string)}
	for _, name := range rerun.RolesThatStore(p) {
		s.RolesAhead[name] = ""
	}
	if !p.ExpectsGrowingInput() { // Followed or watched files are expected to change.
		files := inputFiles(p.File())
		s.Files = make(map[string]fileFingerprint, len(files))
		for path, info := range files {
			s.Files[path] = fileFingerprint{info.Size(), info.ModTime().UnixNano()}
		}
	}
	return s
}

// hasRecordsInFlight reports whether sinks may have stored records that the taps will read again.
func (s resumeState) hasRecordsInFlight() bool { return s.InFlight != "" || len(s.RolesAhead) > 0 }

func (s resumeState) folderMoved(cur resumeState) bool {
	return s.Folder != "" && s.Folder != cur.Folder
}

// changedFile returns an input file that has changed since the records in flight were read, or else one that was added
// after the pipeline's folder moved. Both are "" if there is none.
func (s resumeState) changedFile(p *plan.Plan, cur resumeState, inputs map[string]connector.InputChanges) (changed, added string) {
	if s.Files == nil || cur.Files == nil {
		return "", ""
	}
	paths := make(map[string]string) // the current input paths, by their name relative to the folder
	for path := range cur.Files {
		paths[relativeToFolder(cur.Folder, path)] = path
	}
	for _, old := range slices.Sorted(maps.Keys(s.Files)) {
		name := relativeToFolder(cmp.Or(s.Folder, cur.Folder), old)
		path := cmp.Or(paths[name], old)
		delete(paths, name)
		before, now := s.Files[old], cur.Files[path]
		if path != old {
			now.WrittenNS = before.WrittenNS // A copy of the folder has new modification times.
		}
		if now != before && !isIndependentFile(p, path) && !(now.Bytes > before.Bytes && isAppendSafe(p.File(), path, inputs)) {
			return path, ""
		}
	}
	// A tap normally recognizes the files that were added later by their timestamps. Moving the folder may have changed those,
	// so any added file is then unsafe.
	if s.folderMoved(cur) && len(paths) > 0 {
		return "", slices.Min(slices.Collect(maps.Values(paths)))
	}
	return "", ""
}

// isIndependentFile reports whether only taps with `records: file` read the file at path, and no result depends on several
// files. Such a tap keeps the IDs of its other files when one is changed or removed. A tap all of whose sinks have {input} counts
// too, because it then starts its unfinished files over.
func isIndependentFile(p *plan.Plan, path string) bool {
	fileTaps := p.FileTaps()
	isIndependent := func(tap string) bool {
		if len(p.PerInputSinksOf(tap)) > 0 {
			return rerun.RedoesFiles(p, tap)
		}
		return slices.Contains(fileTaps, tap) && p.FilesAreIndependent(tap)
	}
	return len(fileTaps) > 0 && !slices.ContainsFunc(p.Roles(), func(name string) bool {
		return kinds.TapTraits(p.File().Roles[name].Tap).FileMatcher()(path) && !isIndependent(name)
	})
}

// isAppendSafe reports whether the records of the input file at path keep their IDs when lines are appended to it. That
// requires one line per record, because the last block or multi-line event could grow. A tap of several files must confirm it.
func isAppendSafe(f *pipefile.File, path string, inputs map[string]connector.InputChanges) bool {
	for name, role := range f.Roles {
		t := kinds.TapTraits(role.Tap)
		_, isAppended := slices.BinarySearch(inputs[name].Appended, path)
		if t.FileMatcher()(path) && !((t.File == path || isAppended) && role.Records == "line" && role.Tap.Events == nil) {
			return false
		}
	}
	return true
}

// afterFailure returns the state to save after a run has failed. s is the state that the run saved at its start, and
// prev is the state that the run before it left. It performs no I/O.
//
// The user may have to edit the pipeline file or the input to fix the failure. The result therefore forbids as little as
// possible: its RolesAhead lists only the roles that may have stored unacked records, so edits elsewhere are allowed.
func (s resumeState) afterFailure(prev resumeState, runPlan *plan.Plan, st api.Status) resumeState {
	p := runmonitor.PipelineOf(st, runPlan.Pipeline().Name)
	badInput := p.ExitCode == exitcode.Data
	next := resumeState{Open: true, RolesAhead: make(map[string]string)}
	isCounting := func(name string) bool { return rerun.CountsIncrementally(runPlan, name) }
	addedToState := p.RecordsIn > 0 && slices.ContainsFunc(runPlan.Roles(), isCounting)
	next.Stored = prev.Stored || p.RecordsOut > 0 || addedToState
	inFlight := slices.ContainsFunc(p.Taps, func(t api.Tap) bool { return t.Read > t.Acked })
	// Carry over the roles at which earlier runs have left records in flight. That is unnecessary if this run stopped at bad
	// input with nothing in flight: it got at least as far as any run before it, so those records are acked by now.
	if inFlight || !badInput {
		maps.Copy(next.RolesAhead, prev.RolesAhead)
	}
	for _, e := range st.Edges {
		stored := e.DeliveriesTotal > 0 && (p.RecordsOut > 0 || runPlan.Kind(e.To) != plan.KindSink)
		if _, storesRecords := s.RolesAhead[e.To]; storesRecords && inFlight && stored {
			next.RolesAhead[e.To] = ""
		}
	}
	if len(next.RolesAhead) > 0 && !badInput {
		next.Files = s.Files
	}
	return next
}

// hasSpooledLines reports whether a whole-input role has a nonempty file that matches pattern, on any node.
func (d *Dir) hasSpooledLines(role, pattern string) bool {
	paths := glob.FindIn(d.Path, filepath.Join("*", "whole", d.plan.Pipeline().Name, role, pattern))
	return slices.ContainsFunc(paths, isNonEmptyFile)
}

// BeginRun records that a run has started, and the caller must call EndRun later. verdict is the result of Decide, and
// must not be a rejection.
func (d *Dir) BeginRun(verdict rerun.Verdict) error {
	if d.Path == "" {
		return nil
	}
	prev, err := d.loadResumeState()
	if err != nil {
		return err
	}
	// If the previous run is unfinished, keep splitting the input into the same records, so that their IDs stay the same.
	d.plan = d.planWithPreviousFraming(prev)
	verdict.PlanFingerprint.Columns, _ = prev.nextColumns(d.plan) // Decide has reported any obstacle.
	d.plan = d.plan.WithColumns(verdict.PlanFingerprint.Columns)
	cur := d.current
	if verdict.Outcome != rerun.Continue { // Otherwise Facts has just listed the same files.
		cur = initialResumeState(d.plan)
	}
	cur.PlanFingerprint, cur.AuditFailed, cur.CloseFailed = &verdict.PlanFingerprint, prev.AuditFailed, prev.CloseFailed
	// Keep only the roles that still exist in the new plan.
	cur.Emitted = prev.retainedRoles(verdict.PlanFingerprint, prev.Emitted)
	d.previous, d.current = prev, cur
	d.provenance, d.findings = &verdict.Provenance, verdict.Findings
	d.provenance.JournalDigests = nil // A sink may rewrite its journal as soon as it opens.
	// The lists forget an edited module, so the provenance must have it first.
	if err := d.saveResumeState(cur); err != nil {
		return err
	}
	return d.beginImportLists()
}

// AllFailed reports whether every line failed in the most recent run that had any input.
func (d *Dir) AllFailed() bool { return d.previous.AllFailed }

// HasSuspectResults reports whether an earlier run has left results that only a start over can make good.
func (d *Dir) HasSuspectResults() bool { return d.previous.AuditFailed || d.previous.CloseFailed }

// PartlySucceeded reports whether this run continues one that was stopped after lines were written.
func (d *Dir) PartlySucceeded() bool { return d.previous.PartlySucceeded }

// RunOutcome describes how a run ended.
type RunOutcome struct {
	Status   api.Status // the last status that included the pipeline
	Complete bool       // all readable input is acked, although some of it may have failed
	// Cut is set if the run was cut short: a second Ctrl-C killed the nodes before they had drained.
	Cut         bool
	Unstarted   bool // the pipeline was never submitted to a cluster
	HasReplayed bool // the run had dead letters to replay
	AllFailed   bool // the value that Dir.AllFailed will return in the next run
}

// EndRun saves the resume state of a run that ended with err. It returns the error that the subcommand should report.
func (d *Dir) EndRun(outcome RunOutcome, err error) error {
	if d.Path == "" {
		return err
	}
	next, used := d.current, d.current.Used
	// usedByStatus lists the roles that have processed a line according to the last status. Only some of the cases below
	// take it, because in the others that status may be out of date.
	usedByStatus := usedRoles(d.plan, d.previous.retainedRoles(*next.PlanFingerprint, d.previous.Used), outcome.Status)
	readInput := runmonitor.PipelineOf(outcome.Status, d.plan.Pipeline().Name).RecordsIn > 0
	_, pipelineFailed := errors.AsType[*runmonitor.FailedError](err)
	exitErr, hasCode := errors.AsType[*exitcode.Error](err)
	configError := hasCode && exitErr.Code == exitcode.Config || exitcode.FromProcessError(err) == exitcode.Config
	switch {
	case outcome.Complete:
		next = resumeState{AllFailed: outcome.AllFailed}
		used = usedByStatus
	// If the pipeline never started, or its configuration was rejected before it read anything, the nodes may not have applied
	// this pipeline file. Restore the state that the previous run left.
	case outcome.Unstarted && d.Again, configError && !pipelineFailed && !readInput && d.Again:
		d.provenance = cmp.Or(d.restorable, d.provenance)
		d.provenance.JournalDigests = nil
		return d.saveAfterRun(d.previous, err)
	case outcome.Unstarted, (pipelineFailed || configError) && !readInput:
		next = d.previous
		used = usedByStatus
	case pipelineFailed:
		next = next.afterFailure(d.previous, d.plan, outcome.Status)
		used = usedByStatus
	case errors.Is(err, exitcode.ErrInterrupted) && !outcome.Cut:
		next = next.afterInterrupt(d.previous, d.plan.Pipeline().Name, outcome.Status)
		next.StoppedCleanly = len(d.previous.RolesAhead) == 0 || d.previous.StoppedCleanly
	}
	next.PlanFingerprint = d.current.PlanFingerprint
	next.Folder = cmp.Or(next.Folder, d.current.Folder)
	next.Used, next.Emitted = used, d.current.Emitted
	if outcome.Complete {
		next.Emitted = used
	} else {
		next.PartlySucceeded = d.previous.PartlySucceeded || runmonitor.PipelineOf(outcome.Status, d.plan.Pipeline().Name).LinesOut > 0
	}
	_, auditFailed := errors.AsType[runmonitor.AuditError](err)
	if next.AuditFailed = auditFailed || d.previous.AuditFailed; next.AuditFailed && err == nil {
		err = exitcode.Errorf(exitcode.Config, "the output of an earlier run is suspect, because a program in mode: line printed "+
			"more lines than it read: start over with --from-start")
	}
	_, closeFailed := errors.AsType[runmonitor.CloseError](err)
	if next.CloseFailed = closeFailed || d.previous.CloseFailed; next.CloseFailed && err == nil {
		err = exitcode.Errorf(exitcode.Failed, "the results of an earlier run may be incomplete, because the close of a function "+
			"failed: start over with --from-start")
	}
	return d.saveAfterRun(next, err)
}

// saveAfterRun saves s, also after a run that has failed. The run's error comes first.
func (d *Dir) saveAfterRun(s resumeState, runErr error) error {
	saveErr := d.saveResumeState(s)
	return cmp.Or(runErr, saveErr)
}

func (d *Dir) resumeStatePath() string { return filepath.Join(d.Path, assemble.ResumeStateFile) }

func (d *Dir) saveResumeState(s resumeState) error {
	s.Provenance = d.provenance
	text, err := d.encodeResumeState(s)
	if err == nil {
		err = atomicfile.Replace(d.resumeStatePath(), text, true)
	}
	if err != nil {
		return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	return nil
}

// inputFiles returns the local files that the taps of f read, by path. Like a tap, it skips the files that the
// pipeline writes. It returns nil if any input is a pipe or a device, since changes to those cannot be detected.
func inputFiles(f *pipefile.File) map[string]os.FileInfo {
	var written []os.FileInfo
	for _, r := range f.Roles {
		if info, err := os.Stat(kinds.SinkTraits(r.Sink).File); err == nil {
			written = append(written, info)
		}
	}
	files := make(map[string]os.FileInfo)
	for _, path := range inputPaths(f) {
		switch info, err := os.Stat(path); {
		case err != nil, info.IsDir(): // The tap reports the problem.
		case slices.ContainsFunc(written, func(w os.FileInfo) bool { return os.SameFile(w, info) }):
		case !info.Mode().IsRegular():
			return nil
		default:
			files[path] = info
		}
	}
	return files
}

// inputPaths returns the paths that the taps of f name or match.
func inputPaths(f *pipefile.File) (paths []string) {
	for _, r := range f.Roles {
		t := kinds.TapTraits(r.Tap)
		if t.File != "" {
			paths = append(paths, t.File)
		}
		excluded := glob.NewSubtrees(t.Exclude)
		for _, pattern := range t.Globs {
			matches, _ := glob.Find(pattern) // The tap reports the problem.
			for _, m := range matches {
				paths = append(paths, slices.DeleteFunc(m.Paths, excluded.Contains)...)
			}
		}
	}
	return paths
}
